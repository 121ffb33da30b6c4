package standalone

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// Two processes with the same files share the consumer groups on a broker. Each event is delivered by one of them. When one
// process stops, the other delivers everything.
func TestProcessesWithAKeyInCommonShareABroker(t *testing.T) {
	t.Parallel()
	n := startServer(t, server.Options{})
	s := newSite(t)
	s.write("a.yaml", sequenceYAML("seq", "Never", s.step("a"), s.step("b")))
	s.write("config.yaml", fmt.Sprintf("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata:\n"+
		"  backend: nats\n  nats: |\n    url: nats://%s\n", n.Addr()))
	key := filepath.Join(t.TempDir(), "key")
	with := func(c *Config) { c.Key = key }
	one := s.start(with)
	two := s.start(with, func(c *Config) { c.Data = filepath.Join(t.TempDir(), "other") })
	const path = "/default/seq-kn-sequence-0"
	var ids []string
	for i := range 20 {
		ids = append(ids, fmt.Sprint(i))
		[]*running{one, two}[i%2].accept(path, ids[i])
	}
	s.wantDelivered("b", ids...)
	for _, step := range []string{"a", "b"} {
		for id, times := range s.got(step) {
			if times != 1 {
				t.Errorf("event %s came %d times to step %s: the processes have groups of their own", id, times, step)
			}
		}
	}
	one.stop()
	if err := one.end(); err != nil {
		t.Fatal(err)
	}
	two.accept(path, "left")
	s.wantDelivered("b", "left")
}

func TestAKeyIsMadeOnce(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "key")
	var keys [8][]signing.Key
	var making sync.WaitGroup
	for i := range keys {
		making.Go(func() {
			var err error
			if keys[i], err = sharedKeys(file); err != nil {
				t.Error(err)
			}
		})
	}
	making.Wait()
	for _, k := range keys {
		if len(k) != 1 || !bytes.Equal(k[0].Bytes, keys[0][0].Bytes) {
			t.Errorf("one has the keys %x, another %x", k, keys[0])
		}
	}
	if left, err := os.ReadDir(filepath.Dir(file)); err != nil || len(left) != 1 {
		t.Errorf("%v, %v is left beside the key", left, err)
	}
	if err := os.WriteFile(file, []byte("short"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := sharedKeys(file); err == nil {
		t.Error("a key of five characters is taken")
	}
}

// largeFlow starts a flow whose step fails. send posts an event that is large enough to go to the payload store.
func largeFlow(t *testing.T, edit ...func(*Config)) (s *site, w *ward, r *running, send func(*running, string)) {
	t.Helper()
	s, w = newSite(t), newWard(t)
	s.write("fan.yaml", fanYAML+subscriptionYAML("step", w.URL+"/step", "  delivery: {retry: 99, backoffPolicy: linear, backoffDelay: PT0.2S}\n"))
	send = func(r *running, id string) {
		t.Helper()
		if status, err := r.sendData("/default/fan", id, strings.Repeat("x", 300<<10)); status != http.StatusAccepted || err != nil {
			t.Fatalf("status %d, %v", status, err)
		}
	}
	r = s.start(edit...)
	send(r, "before")
	return s, w, r, send
}

func wantLarge(t *testing.T, w *ward, ids ...string) {
	t.Helper()
	await.For(t, fmt.Sprint("events ", ids), func() bool {
		got, _ := w.at("/step")
		for _, id := range ids {
			if !strings.Contains(strings.Join(got, "\n"), fmt.Sprintf("%s %d x", id, 300<<10)) {
				return false
			}
		}
		return true
	})
}

func TestWhatIsStoredOutlivesTheKeyThatHasSignedIt(t *testing.T) {
	t.Parallel()
	s, w, r, send := largeFlow(t)
	if err := ReplaceKey(s.data, true); err == nil {
		t.Fatal("the key of a process that runs is replaced")
	}
	r.stop()
	if err := r.end(); err != nil {
		t.Fatal(err)
	}
	was := mustOpen(t, s.data)
	for range 2 { // a second replacement must do no harm
		if err := ReplaceKey(s.data, true); err != nil {
			t.Fatal(err)
		}
	}
	now := mustOpen(t, s.data)
	if bytes.Equal(was.Key, now.Key) || !bytes.Equal(was.identity(), now.identity()) {
		t.Error("want another key, and a process that has the same name at its brokers")
	}
	r = s.start()
	send(r, "after")
	w.ill.Store(false)
	wantLarge(t, w, "before", "after")
}

func TestAKeyInCommonIsReplacedWhileEventsFlow(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "key")
	_, w, r, send := largeFlow(t, func(c *Config) { c.Key = file })
	uid := func() string {
		keys, err := sharedKeys(file)
		if err != nil {
			t.Fatal(err)
		}
		return (&state{shared: keys}).newUID("x")
	}
	named := uid()
	known := func(keys int) {
		t.Helper()
		await.For(t, "the process to know the keys", func() bool {
			return strings.Contains(r.logs.String(), fmt.Sprintf("signing keys have changed keys=%d", keys))
		})
	}
	if err := NextKey(file); err != nil {
		t.Fatal(err)
	}
	known(3)
	send(r, "during")
	if err := ReplaceSharedKey(file, false); err != nil {
		t.Fatal(err)
	}
	if uid() != named {
		t.Error("objects have other UIDs since the key was replaced: their events would come again")
	}
	time.Sleep(2 * signing.Poll)
	send(r, "after")
	w.ill.Store(false)
	wantLarge(t, w, "before", "during", "after")
}

func TestAFolderWithoutAKeyGetsNone(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := ReplaceKey(dir, false); err == nil || !strings.Contains(err.Error(), "--data") {
		t.Errorf("got %v, want it to say what to give", err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("%v, %v", left, err)
	}
}
