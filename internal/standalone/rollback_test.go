package standalone

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// ward is a test server whose paths act as steps, sinks and reply addresses. While ill is set, only /answers succeeds. /bad
// always fails.
type ward struct {
	*httptest.Server
	ill atomic.Bool

	mu  sync.Mutex
	got map[string][]string // event ID, data size and dead letter code of each delivery, keyed by path
	hit map[string]int
}

func newWard(t *testing.T) *ward {
	w := &ward{got: make(map[string][]string), hit: make(map[string]int)}
	w.ill.Store(true)
	w.Server = httptest.NewServer(w)
	t.Cleanup(w.Close)
	return w
}

func (w *ward) ServeHTTP(to http.ResponseWriter, r *http.Request) {
	data, _ := io.ReadAll(r.Body)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.hit[r.URL.Path]++
	switch {
	case r.URL.Path == "/bad":
		http.Error(to, "not of use here", http.StatusBadRequest)
		return
	case r.URL.Path == "/answers":
		for _, h := range []string{"Ce-Id", "Ce-Source", "Ce-Type", "Ce-Specversion", "Content-Type"} {
			to.Header().Set(h, r.Header.Get(h))
		}
		_, _ = to.Write(bytes.ToUpper(data))
	case w.ill.Load():
		http.Error(to, "out of order", http.StatusServiceUnavailable)
		return
	}
	w.got[r.URL.Path] = append(w.got[r.URL.Path],
		strings.TrimSpace(fmt.Sprintf("%s %d %.1s %s", r.Header.Get("Ce-Id"), len(data), data, r.Header.Get("Ce-Knativeerrorcode"))))
}

func (w *ward) at(path string) (got []string, calls int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return append([]string(nil), w.got[path]...), w.hit[path]
}

const fanYAML = `apiVersion: messaging.sidestep.dev/v1alpha1
kind: SidestepChannel
metadata: {name: fan}
`

func subscriptionYAML(name, step, more string) string {
	return fmt.Sprintf(`---
apiVersion: messaging.knative.dev/v1
kind: Subscription
metadata: {name: %s}
spec:
  channel: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, name: fan}
  subscriber: {uri: %s}
%s`, name, step, more)
}

// A rollback moves every waiting event to a log that releases without side logs can read. Each event resumes where it was, and is
// delivered only to the subscription that it waited for.
func TestWhatWaitsIsReturnedToPlainLogs(t *testing.T) {
	t.Parallel()
	s, w := newSite(t), newWard(t)
	const slow = "  delivery: {retry: 9, backoffPolicy: linear, backoffDelay: PT3S"
	s.write("fan.yaml", fanYAML+
		subscriptionYAML("step", w.URL+"/step", slow+"}\n")+
		subscriptionYAML("reply", w.URL+"/answers", "  reply: {uri: "+w.URL+"/reply}\n"+slow+"}\n")+
		subscriptionYAML("sink", w.URL+"/bad", slow+", deadLetterSink: {uri: "+w.URL+"/sink}}\n")+
		subscriptionYAML("kept", w.URL+"/bad", slow+"}\n"))
	r := s.start()
	const large = 300 << 10
	r.accept("/default/fan", "small")
	if status, err := r.sendData("/default/fan", "large", strings.Repeat("x", large)); status != http.StatusAccepted || err != nil {
		t.Fatalf("status %d, %v", status, err)
	}
	for _, path := range []string{"/step", "/reply", "/sink"} {
		await.For(t, "both events to be tried at "+path, func() bool { _, calls := w.at(path); return calls >= 2 })
	}
	await.For(t, "all to be set aside", func() bool {
		return r.metric(`sidestep_records_total{ending="kept"} 2`) && r.metric("sidestep_records_in_flight 0")
	})
	r.stop()
	if err := r.end(); err != nil {
		t.Fatal(err)
	}

	logs := new(logbook)
	c := Config{Paths: []string{s.dir}, Data: s.data, Logger: slog.New(logs)}
	for round, want := range []int{6, 0} {
		var letters bytes.Buffer
		waited, written, err := RollBack(t.Context(), c, &letters)
		if waited != want || written != 2 || err != nil {
			t.Fatalf("round %d: %d events waited and %d dead letters, %v; want %d and 2\n%s", round, waited, written, err, want, logs)
		}
		if text := letters.String(); strings.Count(text, "\n") != 2 || strings.Count(text, `"knativeerrorcode":"400"`) != 2 ||
			!strings.Contains(text, `"id":"small"`) || len(text) < large {
			t.Errorf("the dead letters are %.2000s", text)
		}
	}

	_, answered := w.at("/answers")
	w.ill.Store(false)
	s.start()
	for path, want := range map[string][]string{
		"/step":  {"small 4 d", fmt.Sprintf("large %d x", large)},
		"/reply": {"small 4 D", fmt.Sprintf("large %d X", large)},
		"/sink":  {"small 4 d 400", fmt.Sprintf("large %d x 400", large)},
	} {
		await.For(t, "events to come to "+path, func() bool { got, _ := w.at(path); return len(got) >= len(want) })
		got, _ := w.at(path)
		for _, e := range want {
			if n := strings.Count(strings.Join(got, "\n")+"\n", e+"\n"); n != 1 {
				t.Errorf("%s got %q, want %q once", path, got, e)
			}
		}
	}
	if _, calls := w.at("/answers"); calls != answered {
		t.Errorf("a step was called %d times more for its answer's sake", calls-answered)
	}
	await.For(t, "the logs to be removed", func() bool {
		st, err := openState(s.data)
		return err == nil && len(st.Table.Channels) == 1
	})
}

// A rollback of the wrong folder would report that nothing waits, and the older release would never see the waiting events.
func TestRollBack_RefusesAFolderThatNoProcessHasUsed(t *testing.T) {
	t.Parallel()
	flow := filepath.Join(t.TempDir(), "flow.yaml")
	const yaml = "{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: s}, spec: {steps: [{uri: 'http://127.0.0.1:1'}]}}"
	if err := os.WriteFile(flow, []byte(yaml), 0o600); err != nil {
		t.Fatal(err)
	}
	empty := t.TempDir()
	for _, data := range []string{empty, filepath.Join(empty, "misspelt")} {
		_, _, err := RollBack(t.Context(), Config{Paths: []string{flow}, Data: data, Logger: slog.New(new(logbook))}, io.Discard)
		if err == nil || !strings.Contains(err.Error(), data) || !strings.Contains(err.Error(), "--data") {
			t.Errorf("%s: %v, want an error that names the folder and --data", data, err)
		}
	}
	if made, err := os.ReadDir(empty); len(made) > 0 || err != nil {
		t.Errorf("the folder has %v, %v; want it unchanged", made, err)
	}
}
