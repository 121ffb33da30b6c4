package main

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// former is the commit of the first release (stored format 1).
const former = "0cd4b3a"

// formerBinary returns the first release's dispatcher. Building it is slow, so SIDESTEP_FORMER can name an existing binary.
func formerBinary(t *testing.T) string {
	t.Helper()
	return releasedBinary(t, former, "SIDESTEP_FORMER")
}

// releasedBinary builds the dispatcher of a commit, unless an environment variable has its path.
func releasedBinary(t *testing.T, commit, variable string) string {
	t.Helper()
	if path := os.Getenv(variable); path != "" {
		return path
	}
	path := filepath.Join(t.TempDir(), "dispatcher")
	if out, err := exec.CommandContext(t.Context(), "../../hack/build-commit", commit, "./cmd/dispatcher", path).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return path
}

// away wraps a step with failures: it always rejects a few events with 400, and answers others with 503 while ill is set.
func away(next http.Handler, ill *atomic.Bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch id := r.Header.Get("Ce-Id"); {
		case strings.HasSuffix(id, "99"):
			http.Error(w, "not of use here", http.StatusBadRequest)
		case ill.Load() && strings.HasSuffix(id, "3"):
			http.Error(w, "out of order", http.StatusServiceUnavailable)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// rollBack runs the rollback command, and returns its messages and the dead letters that it exported.
func (i *installation) rollBack(t *testing.T) (said string, letters []map[string]any) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "letters.jsonl")
	var stdout, stderr bytes.Buffer
	if got := run([]string{"rollback", "-f", i.flow, "--data", i.data, "--dead-letters", file}, &stdout, &stderr); got != exitOK {
		t.Fatalf("status %d: %s", got, &stderr)
	}
	text, err := os.ReadFile(file)
	if err != nil && !os.IsNotExist(err) {
		t.Fatal(err)
	}
	for _, line := range strings.Split(strings.TrimSpace(string(text)), "\n") {
		var letter map[string]any
		if err := json.Unmarshal([]byte(line), &letter); err != nil {
			t.Fatalf("%v in %q", err, line)
		}
		letters = append(letters, letter)
	}
	return stdout.String(), letters
}

// The test switches back and forth between the first release and the current build while events are flowing. After a rollback,
// waiting events must still arrive, and the dead letters that the current build stored must have been exported.
func TestUpgradeAndRollbackLoseNoEvent(t *testing.T) {
	t.Parallel()
	if !long() && os.Getenv("SIDESTEP_FORMER") == "" {
		t.Skip("SIDESTEP_LONG=1 builds the first release for it")
	}
	const events, clients = 2_000, 8
	var ill atomic.Bool
	r := newTrial(t)
	r.steps[1].close()
	r.steps[1] = startEndpoint(t, away(forward(t, r.calls), &ill))
	today, first := dispatcherBinary(t), formerBinary(t)
	r.installation = install(t, sequenceYAML("Always", "retry: 12, backoffPolicy: exponential, backoffDelay: PT0.5S", r.steps[:]...), "")

	r.binary = first
	url := r.start(t)
	// number is each round's first event number. The last round's events are large enough to need the payload store.
	for round, number := range []int{0, 10_000, firstLarge} {
		ill.Store(true)
		count := events
		if number == firstLarge {
			count = 100
		}
		s := send(t, url, number, count, clients)
		await.For(t, "some events to be accepted", func() bool { return t.Failed() || s.count.Load() > int64(count/2) })
		r.quit(t)
		r.binary = today
		r.start(t)
		await.For(t, "all events to be accepted", func() bool { return t.Failed() || s.done() })
		time.Sleep(3 * time.Second) // give the failing events time to be moved to the retry logs
		r.quit(t)
		said, letters := r.rollBack(t)
		t.Logf("round %d: %s", round, said)
		if strings.HasPrefix(said, "0 events") {
			t.Errorf("round %d: none waited, so that this shows nothing", round)
		}
		for _, l := range letters {
			if id, _ := l["id"].(string); !strings.HasSuffix(id, "99") || l["knativeerrorcode"] != "400" {
				t.Errorf("a dead letter is %v", l)
			}
		}
		ill.Store(false)
		r.binary = first
		r.start(t)
		for i := range count {
			event := number + i
			if event%100 == 99 {
				continue
			}
			await.For(t, "each event to arrive", func() bool { return r.end.hasEvent(event) })
		}
	}
	r.alive(t)
	t.Logf("%d events arrived more than once", r.end.duplicates())
}

// quit shuts the process down gracefully.
func (i *installation) quit(t *testing.T) {
	t.Helper()
	if status := i.terminate(t); status != exitOK {
		t.Errorf("status %d", status)
	}
}
