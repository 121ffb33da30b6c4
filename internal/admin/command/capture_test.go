package command

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/letters/listed"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/capture"
)

// readCapture returns the Capture in a file, and the file's full text.
func readCapture(t *testing.T, path string) (*capture.Capture, string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	c, err := capture.Read(text)
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	return c, string(text)
}

// Dispatchers do not keep the data of a delivered event, so the user must supply it to capture that event.
func TestTheDataOfAnEventThatIsNotKeptIsTheUsersToGive(t *testing.T) {
	t.Parallel()
	way := eventWith(time.Now(), adminapi.Hop{Type: "t", Leg: adminapi.FromOutside, Channel: "greet-kn-sequence-0", Dest: "n/greet-kn-sequence-0", Bytes: 7})
	f := &Fleet{Dispatchers: []Dispatcher{served(t, "", map[string][]any{
		adminapi.EventsPath: {adminapi.Seen{Events: []adminapi.Event{*way}}}, adminapi.DeadLettersPath: nil,
		adminapi.ObjectsPath: {map[string]any{"apiVersion": "flows.knative.dev/v1", "kind": "Sequence", "metadata": map[string]any{"name": "greet", "namespace": "n"}}},
	})}}
	dir := t.TempDir()
	file, data := filepath.Join(dir, "1.yaml"), filepath.Join(dir, "data")
	out, notes, status := run(t, "kubectl-sidestep", f, "capture", "1", "-o", file)
	if status != 0 || !strings.Contains(out, "dispatchers have it only of dead letters and events that wait") || !strings.Contains(out, "--data FILE") {
		t.Errorf("%d, %s%s", status, out, notes)
	}
	c, text := readCapture(t, file)
	if _, err := c.Event.Data(); err == nil || !strings.Contains(text, "kind: Sequence") {
		t.Errorf("it has data, or no flow:\n%s", text)
	}
	if err := os.WriteFile(data, []byte(`{"a":1}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, notes, status = run(t, "kubectl-sidestep", f, "capture", "1", "-o", file, "--data", data); status != 0 {
		t.Errorf("%d, %s%s", status, out, notes)
	}
	c, text = readCapture(t, file)
	if got, err := c.Event.Data(); err != nil || string(got) != `{"a":1}` || c.Event.Attributes["datacontenttype"] != "application/json" {
		t.Errorf("its data is %q, %v:\n%s", got, err, text)
	}
	if told := "the event's data as it was"; !strings.Contains(out, told) || !strings.Contains(text[:strings.Index(text, "apiVersion")], told) {
		t.Errorf("neither the file nor the command tells that it has the data:\n%s\n%s", out, text)
	}
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("others may read it: %v, %v", info.Mode(), err)
	}
}

func TestACaptureSaysWhatItCannotDo(t *testing.T) {
	t.Parallel()
	letter := func(at string, size int64) adminapi.DeadLetter {
		return adminapi.DeadLetter{
			DeadLetter: listed.DeadLetter{
				ID: "1", Source: "/s", Type: "t", Channel: "n/c", Subscription: "n/" + at,
				Destination: "http://" + at + ".n.svc.cluster.local", Time: time.Now(),
			},
			Bytes: size,
		}
	}
	f := func(letters ...any) *Fleet {
		return &Fleet{Dispatchers: []Dispatcher{served(t, "", map[string][]any{
			adminapi.EventsPath: {adminapi.Seen{}}, adminapi.DeadLettersPath: letters, adminapi.FlowsPath: nil,
		})}}
	}
	file := filepath.Join(t.TempDir(), "1.yaml")
	for _, tt := range []struct {
		fleet  *Fleet
		args   string
		status int
		want   string
	}{
		{f(), "1", exitError, `no event "1" was seen`},
		{f(), "", exitUsage, "say which event"},
		{f(), "1 --data x --no-data", exitUsage, "do not go together"},
		{f(), "1 -o yaml", exitUsage, "want -o 1.yaml"},
		{f(letter("print", 0)), "1 --data /nowhere/x", exitUsage, "--data: open /nowhere/x"},
		{f(letter("print", 9<<20)), "1", exitError, "the event has 9.0 MiB of data, and a file takes 8.0 MiB"},
		{f(letter("print", 9<<20)), "1 --no-data", exitOK, "it was not wanted"},
		{f(letter("print", 0), letter("film", 0)), "1", exitOK, "It failed at film and print."},
		{f(letter("print", 0), letter("film", 0)), "1 --step fil", exitError, `did not fail at "fil": want film or print`},
		{f(letter("print", 0)), "1", exitOK, "the flow: not today"},
	} {
		args := append([]string{"capture", "-o", file}, strings.Fields(tt.args)...)
		out, notes, status := run(t, "kubectl-sidestep", tt.fleet, args...)
		if all := strings.Join(strings.Fields(out+notes), " "); status != tt.status || !strings.Contains(all, tt.want) {
			t.Errorf("capture %s: %d, %s\nwant %d, %s", tt.args, status, all, tt.status, tt.want)
		}
	}
}

func TestFilesAreNamedAfterEvents(t *testing.T) {
	t.Parallel()
	for id, want := range map[string]string{
		"order-17": "order-17.yaml", "../../etc/passwd": "etc-passwd.yaml", "-rf": "rf.yaml", "é": "event.yaml", "a b": "a-b.yaml",
		strings.Repeat("x", 300): strings.Repeat("x", 100) + ".yaml",
	} {
		if got := fileName(id); got != want {
			t.Errorf("%q: %s, want %s", id, got, want)
		}
	}
}
