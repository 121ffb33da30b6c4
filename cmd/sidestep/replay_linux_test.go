package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

// visitors is a service that records the IDs of the events it receives, and whether they were marked as replays.
type visitors struct {
	*httptest.Server
	mu    sync.Mutex
	first map[string]int
	again map[string]int
}

func newVisitors(t *testing.T) *visitors {
	t.Helper()
	v := &visitors{first: make(map[string]int), again: make(map[string]int)}
	v.Server = httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		data, err := io.ReadAll(r.Body)
		v.mu.Lock()
		defer v.mu.Unlock()
		if id := r.Header.Get("Ce-Id"); err != nil || string(data) != `{"hello":"world"}` {
			t.Errorf("event %s came with %q, %v", id, data, err)
		} else if r.Header.Get("Ce-Sidestepreplay") == "" {
			v.first[id]++
		} else {
			v.again[id]++
		}
	}))
	t.Cleanup(v.Close)
	return v
}

// await waits for the given numbers of first deliveries and of replays.
func (v *visitors) await(t *testing.T, first, again int) {
	t.Helper()
	var a, b int
	for deadline := time.Now().Add(waitTimeout); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		v.mu.Lock()
		a, b = len(v.first), len(v.again)
		v.mu.Unlock()
		if a == first && b == again {
			return
		}
	}
	t.Fatalf("%d events came for the first time and %d in a replay, want %d and %d", a, b, first, again)
}

// The file and the commands from the docs run unchanged, except for addresses. Their output must match the docs, ignoring numbers.
func TestDocumentedReplaySendsWhatWasDelivered(t *testing.T) {
	if testing.Short() {
		t.Skip("builds two programs")
	}
	page := openPage(t, "../../docs/repair/failed-events.md")
	page.section("Replay")
	programs, err := build()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	file := filepath.Join(dir, "photos.yaml")
	step, other := newVisitors(t), newVisitors(t)
	yaml := strings.ReplaceAll(page.block("yaml"), "http://127.0.0.1:8081", step.URL)
	if err := os.WriteFile(file, []byte(yaml), 0o600); err != nil {
		t.Fatal(err)
	}
	start := func() *session {
		w := &session{t: t, ports: make(map[string]string), sidestep: filepath.Join(programs, "sidestep")}
		w.start(exec.Command(filepath.Join(programs, "dispatcher"), "standalone", "-f", file, "--listen", "127.0.0.1:0",
			"--admin", "127.0.0.1:0", "--data", filepath.Join(dir, "data"), "--output", "json", "--log-format", "json"))
		return w
	}
	w := start()
	for i := range 40 {
		w.post(fmt.Sprintf("photo-%d", i))
	}
	step.await(t, 40, 0)
	command := func() string { return strings.TrimPrefix(strings.TrimSpace(page.block("sh")), "sidestep ") }
	line := command()
	w.until("40 events", line) // poll, because events are retained only after their delivery
	w.prints(line, page.block(""))
	step.await(t, 40, 0)

	w.prints(command(), page.block(""))
	step.await(t, 40, 40)

	line = strings.ReplaceAll(command(), "http://127.0.0.1:8082", other.URL)
	if out, status := onTerminal(t, dir, "", w.sidestep, append(strings.Fields(line), "--address", w.admin)...); status != 0 {
		t.Errorf("sidestep %s ended with %d:\n%s", line, status, out)
	}
	other.await(t, 0, 40)

	for _, answer := range []struct {
		line, typed, text string
		status            int
	}{
		{"replay photos", "n\n", "nothing was sent", 1},
		{"replay photos --since 0s --step 1", "", "no such event", 0},
		{"replay photos --id photo-7", "", "1 event sent again", 0},
		{"replay photos --rate 0.01 --yes", "", "raise --rate", 2},
		{"replay photos --since yesterday", "", "want how long ago", 2},
		{"replay photos --to ftp://127.0.0.1/ --yes", "", "want an absolute URL", 1},
		{"replay", "", "say which flow", 2},
	} {
		out, status := onTerminal(t, dir, answer.typed, w.sidestep, append(strings.Fields(answer.line), "--address", w.admin)...)
		for _, l := range strings.Split(screenOf(out), "\n") {
			if n := terminal.Columns(l); n > 80 {
				t.Errorf("sidestep %s writes a line of %d columns: %s", answer.line, n, l)
			}
		}
		if status != answer.status || !strings.Contains(screenOf(out), answer.text) {
			t.Errorf("sidestep %s ended with %d:\n%s", answer.line, status, out)
		}
	}

	// For a flow without retain, the command reports what retaining events would cost.
	if err := os.WriteFile(file, []byte(strings.Replace(yaml, "      retain: 24h\n", "", 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	w.until("With spec.retain: 24h", "replay photos --dry-run")
	w.until("of disk at its present rate", "replay photos --dry-run")
}
