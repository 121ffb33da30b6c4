package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/capture"
)

// An event fails in a flow, is captured, fails again in another process, and succeeds once the step is fixed. The commands and
// their output come from the docs.
func TestDocumentedFailureIsRunAgain(t *testing.T) {
	if testing.Short() {
		t.Skip("builds two programs")
	}
	page, err := os.ReadFile("../../docs/repair/failed-events.md")
	if err != nil {
		t.Fatal(err)
	}
	flow := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindStringSubmatch(string(page))
	shown := regexp.MustCompile("(?s)```text\n(.*?)```").FindStringSubmatch(string(page))
	if flow == nil || shown == nil {
		t.Fatal("the page shows no flow, or no commands")
	}
	w := &session{t: t, dir: t.TempDir(), ports: make(map[string]string)}
	for _, step := range []struct{ address, path string }{{"http://127.0.0.1:9301", "/translate"}, {"http://127.0.0.1:9302", "/print"}} {
		s := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			if r.URL.Path = step.path; step.path == "/print" && w.broken.Load() {
				http.Error(rw, "out of paper", http.StatusInternalServerError)
				return
			}
			w.step(rw, r)
		}))
		t.Cleanup(s.Close)
		flow[1] = strings.Replace(flow[1], step.address, s.URL, 1)
	}
	w.run(flow[1])
	w.broken.Store(true)
	w.post("order-17")
	w.until("is a dead letter", "why order-17")

	var got strings.Builder
	for _, m := range regexp.MustCompile(`(?m)^\$ (\S+) (.*)$`).FindAllStringSubmatch(shown[1], -1) {
		program, args := filepath.Join(filepath.Dir(w.sidestep), m[1]), strings.Fields(m[2])
		if m[1] == "sidestep" {
			args = append(args, "--address", w.admin)
		}
		out, status := onTerminal(t, w.dir, "", program, args...)
		fmt.Fprintf(&got, "$ %s %s\n%s\n", m[1], m[2], screenOf(out))
		if want := map[string]int{"sidestep": 0, "dispatcher": 1}[m[1]]; status != want {
			t.Errorf("%s %s ends with %d, want %d", m[1], m[2], status, want)
		}
	}
	if got, want := w.normalize(strings.TrimSpace(got.String())), w.normalize(strings.TrimSpace(shown[1])); got != want {
		t.Errorf("got\n%s\nthe page says\n%s", got, want)
	}

	w.broken.Store(false)
	out, status := onTerminal(t, w.dir, "", filepath.Join(filepath.Dir(w.sidestep), "dispatcher"), "standalone", "--replay", "order-17.yaml")
	if status != 0 || !strings.Contains(out, "order-17 went through") {
		t.Errorf("once the step is mended it ends with %d:\n%s", status, out)
	}
	w.until("is a dead letter", "why order-17") // the replay did not affect the original dispatcher
}

// A payload that is too large for the log must be captured completely, and reach the step unchanged.
func TestALargeEventIsCapturedWhole(t *testing.T) {
	if testing.Short() {
		t.Skip("builds two programs")
	}
	w := newSession(t)
	w.broken.Store(true)
	data := strings.Repeat("\x00\xff\n large ", 300_000)
	w.postData("large", data)
	w.until("is a dead letter", "why large")
	w.types("capture large -o large.yaml")
	text, err := os.ReadFile(filepath.Join(w.dir, "large.yaml"))
	if err != nil {
		t.Fatalf("%v\n%s", err, &w.transcript)
	}
	c, err := capture.Read(text)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := c.Event.Data(); err != nil || string(got) != data {
		t.Errorf("it has %d bytes, %v; want %d", len(got), err, len(data))
	}
	w.broken.Store(false)
	if out, status := onTerminal(t, w.dir, "", filepath.Join(filepath.Dir(w.sidestep), "dispatcher"), "standalone", "--replay", "large.yaml"); status != 0 {
		t.Errorf("it ends with %d:\n%s", status, out)
	}
}
