package telemetry

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// waitTimeout is long enough for heavily loaded machines.
const waitTimeout = 2 * time.Minute

// watch opens the stream and returns once the server counts the watcher.
func watch(t *testing.T, url string) (lines *bufio.Reader, leave func()) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		cancel()
		t.Fatal(err)
	}
	leave = func() { cancel(); resp.Body.Close() }
	t.Cleanup(leave)
	if resp.StatusCode != http.StatusOK || resp.Header.Get("Content-Type") != "application/jsonl" {
		t.Fatalf("got status %d and %q", resp.StatusCode, resp.Header.Get("Content-Type"))
	}
	return bufio.NewReader(resp.Body), leave
}

func next(t *testing.T, lines *bufio.Reader) adminapi.Hop {
	t.Helper()
	line, err := lines.ReadBytes('\n')
	if err != nil {
		t.Fatal(err)
	}
	var l adminapi.Hop
	if err := json.Unmarshal(line, &l); err != nil {
		t.Fatalf("%q: %v", line, err)
	}
	return l
}

// wantWatchers polls until there are exactly want watchers.
func wantWatchers(t *testing.T, s *Hops, want int) {
	t.Helper()
	deadline := time.Now().Add(waitTimeout)
	for int(s.watching.Load()) != want {
		if time.Now().After(deadline) {
			t.Fatalf("%d watchers, want %d", s.watching.Load(), want)
		}
		time.Sleep(time.Millisecond)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.watchers) != want {
		t.Errorf("%d watchers are kept, want %d", len(s.watchers), want)
	}
}

func serveHops(t *testing.T) (*Hops, *Metrics, string) {
	t.Helper()
	s := new(Hops)
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	t.Cleanup(server.CloseClientConnections)
	return s, New(prometheus.NewRegistry(), s), server.URL
}

func TestHopsAreStreamed(t *testing.T) {
	t.Parallel()
	_, m, url := serveHops(t)
	lines, _ := watch(t, url)
	h := sampleHop(7)
	h.Result = &egress.Result{Status: 503, Attempts: 2, Err: errors.New("boom")}
	m.Hop(h)
	want := adminapi.Hop{
		Start: h.Start, Took: h.Took, ID: "id7", Source: "/s7", Type: "t7", Bytes: 4, Leg: "step", Travel: "stored",
		Namespace: "ns", Channel: "ch", Subscription: "sub", Dest: "http://host/7", Step: "sub", Attempt: 2, Status: 503, Error: "boom", Why: "answered 503",
	}
	got := next(t, lines)
	if !got.Start.Equal(want.Start) {
		t.Errorf("start %v, want %v", got.Start, want.Start)
	}
	got.Start = want.Start
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestEachWatcherSeesEachHop(t *testing.T) {
	t.Parallel()
	_, m, url := serveHops(t)
	a, _ := watch(t, url)
	b, _ := watch(t, url)
	for i := range 3 {
		m.Hop(sampleHop(i))
	}
	for i := range 3 {
		if x, y := next(t, a).ID, next(t, b).ID; x != sampleHop(i).Event.ID || y != x {
			t.Errorf("hop %d: got %s and %s", i, x, y)
		}
	}
}

// pipedResponse has no buffer and no deadline: each write waits for its reader.
type pipedResponse struct {
	*httptest.ResponseRecorder
	to io.Writer
}

func (p pipedResponse) Write(line []byte) (int, error) { return p.to.Write(line) }
func (pipedResponse) SetWriteDeadline(time.Time) error { return nil }

// The watcher reads nothing while its buffer overflows. This test would hang if the hot path waited for the watcher.
func TestSlowWatcherDoesNotBlockTheHotPath(t *testing.T) {
	t.Parallel()
	s := new(Hops)
	m := New(prometheus.NewRegistry(), s)
	from, to := io.Pipe()
	defer from.Close()
	go s.ServeHTTP(pipedResponse{httptest.NewRecorder(), to}, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil))
	wantWatchers(t, s, 1)
	for i := range 2 * hopBacklog {
		m.Hop(sampleHop(i))
	}
	// Check two lines, because the first may have been encoded before the buffer overflowed.
	if lines := bufio.NewReader(from); next(t, lines).Missed+next(t, lines).Missed == 0 {
		t.Error("the watcher is not told that it has lost hops")
	}
}

func TestHopsThatAWatcherMissesAreCounted(t *testing.T) {
	t.Parallel()
	s := new(Hops)
	w := &watcher{lines: make(chan adminapi.Hop, hopBacklog)}
	if !s.add(w) {
		t.Fatal("refused")
	}
	for i := range hopBacklog + 5 {
		s.hop(sampleHop(i))
	}
	if n, missed := len(w.lines), w.missed.Load(); n != hopBacklog || missed != 5 {
		t.Errorf("%d wait and %d are missed, want %d and 5", n, missed, hopBacklog)
	}
}

func TestWatcherThatLeavesIsForgotten(t *testing.T) {
	t.Parallel()
	s, m, url := serveHops(t)
	_, leave := watch(t, url)
	_, stay := watch(t, url)
	wantWatchers(t, s, 2)
	leave()
	wantWatchers(t, s, 1)
	// Also test a watcher that disconnects while its connection's buffer is full.
	for i := range 50_000 {
		m.Hop(sampleHop(i))
	}
	stay()
	wantWatchers(t, s, 0)
}

func TestTooManyWatchersAreRefused(t *testing.T) {
	t.Parallel()
	s, _, url := serveHops(t)
	var leave func()
	for range maxWatchers {
		_, leave = watch(t, url)
	}
	resp, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("status %d, want 503", resp.StatusCode)
	}
	wantWatchers(t, s, maxWatchers)
	leave()
	wantWatchers(t, s, maxWatchers-1)
	watch(t, url)
}

func TestNobodyWatchingCostsNothing(t *testing.T) {
	history, hops, h := NewHistory(HistoryLimits{}), new(Hops), sampleHop(1)
	var known atomic.Pointer[meter]
	if n := testing.AllocsPerRun(100, func() { history.hop(h, &known); hops.hop(h) }); n != 0 {
		t.Errorf("%v allocations a hop", n)
	}
}
