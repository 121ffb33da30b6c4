package telemetry

import (
	"errors"
	"fmt"
	"net/http/httptest"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/history"
)

func remembering() (*Metrics, *History) {
	return rememberingWith(HistoryLimits{})
}

func rememberingWith(l HistoryLimits) (*Metrics, *History) {
	m, h := New(prometheus.NewRegistry(), nil), NewHistory(l)
	m.Remember(h)
	return m, h
}

func TestAHopIsRememberedWhole(t *testing.T) {
	t.Parallel()
	h := adminapi.Hop{
		Start: time.Unix(7, 9).UTC(), Took: time.Second, ID: "i", Source: "s", Type: "t", Bytes: 5, Reference: true,
		Leg: "step", Travel: "stored", Namespace: "n", Channel: "c", Subscription: "u", Dest: "d",
		Attempt: 2, Status: 503, Error: "e", Pause: time.Minute, Answered: true, AnswerID: "a", AnswerSource: "b", Pod: "p", Spilled: "because",
		Trace: "f", Answer: "not today", Slow: true, Step: "s", Final: true, Onward: true, For: "n/a,n/b", Ending: "dropped", Why: "answered 503",
		RunID: "r", RunSource: "o", WorkflowID: "w", Late: true, Task: "a/b", Began: []adminapi.Begun{{Task: "a", Times: 1}, {Task: "a/b", Times: 300}}, Abandoned: true,
		Inner: true, Scope: "k",
	}
	due := h.Start.Add(time.Hour)
	h.Due = &due
	got := decodeHop(encodeHop(nil, &h))
	if got.Due == nil || !got.Due.Equal(due) {
		t.Errorf("it is due at %v, want %v", got.Due, due)
	}
	if got.Due = h.Due; !reflect.DeepEqual(got, h) {
		t.Errorf("got  %+v\nwant %+v", got, h)
	}
	for _, text := range texts(&h) {
		*text = strings.Repeat("x", 1<<20)
	}
	h.Began = slices.Repeat([]adminapi.Begun{{Task: strings.Repeat("x", 120), Times: 100_000}}, 256)
	h.Leg, h.Travel, h.Spilled, h.Ending = "step", "stored", "", ""
	h.WorkflowID = h.WorkflowID[:36] // a real workflow ID is a UUID, and so never longer
	h.Scope = history.ShortScope(h.Scope)
	if n := len(encodeHop(nil, &h)); n > chunkBytes-16 {
		t.Errorf("a hop with long texts takes %d bytes, more than there is room for", n)
	}
}

// An event can be found by its original ID, and by the IDs of the steps' replies.
func TestAnEventIsFoundByAnyOfItsNames(t *testing.T) {
	t.Parallel()
	began := time.Now()
	m, history := remembering()
	start := began.Add(-time.Second)
	const trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
	hop := sampleHop(1)
	hop.Event.Transport = []event.Attribute{{Name: "traceparent", Value: trace}}
	history.Accepted(hop.Channel, hop.Event, start)
	hop.Start, hop.Took = start.Add(time.Millisecond), time.Millisecond
	hop.Result = &egress.Result{Status: 200, Attempts: 1, Reply: &event.Event{ID: "answer", Source: "/step"}}
	m.Hop(hop)
	next := sampleHop(2)
	next.Start, next.Event = start.Add(time.Second), &event.Event{ID: "answer", Source: "/step", Type: "made"}
	m.Hop(next)
	other := sampleHop(3)
	other.Start = start.Add(time.Second)
	m.Hop(other)
	for _, c := range []adminapi.Choice{
		{ID: "id1"},
		{ID: "answer"},
		{Type: "made"},
		{ID: "id1", Channel: "ns/ch"},
		{Events: adminapi.EventChoice{Find: "SWER"}},
		{Events: adminapi.EventChoice{Trace: trace}},
		{Events: adminapi.EventChoice{Names: adminapi.Names([]adminapi.EventName{{"/step", "answer"}})}},
	} {
		seen := history.Events(c)
		if len(seen.Events) != 1 || len(seen.Events[0].Hops) != 3 || seen.Events[0].Hops[0].Leg != adminapi.FromOutside {
			t.Errorf("%+v: %+v", c, seen.Events)
		}
		if after := seen.Since.Sub(began); after < 0 || after > time.Second {
			t.Errorf("it remembers what was since %v, want %v", seen.Since, began)
		}
	}
	for _, c := range []adminapi.Choice{{ID: "id4"}, {Namespace: "other"}, {ID: "id1", Channel: "ns/other"}, {OlderThan: time.Hour}} {
		if seen := history.Events(c); len(seen.Events) != 0 {
			t.Errorf("%+v: %+v", c, seen.Events)
		}
	}
}

// Listing events must fill each page, even if each event has several IDs because steps reply with new ones.
func TestAListGoesOnWithOlderEvents(t *testing.T) {
	t.Parallel()
	m, history := remembering()
	began := time.Now()
	const events, limit = 500, 20
	for i := range events {
		for step := range 5 {
			hop := sampleHop(0)
			hop.Start, hop.Took = began.Add(time.Duration(i)*time.Millisecond+time.Duration(step)*time.Microsecond), time.Microsecond
			hop.Event = &event.Event{ID: fmt.Sprint(i, "-", step), Source: "/s", Type: "t"}
			hop.Result = &egress.Result{Status: 200, Attempts: 1, Reply: &event.Event{ID: fmt.Sprint(i, "-", step+1), Source: "/s"}}
			m.Hop(hop)
		}
	}
	server := httptest.NewServer(adminapi.HistoryHandler(history, nil))
	defer server.Close()
	client, next := adminapi.Client{URL: server.URL}, events
	choice := adminapi.Choice{Limit: limit}
	for {
		seen, err := client.Events(t.Context(), choice)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range seen.Events {
			if next--; e.Hops[0].ID != fmt.Sprint(next, "-0") {
				t.Fatalf("after event %d comes %s", next+1, e.Hops[0].ID)
			}
		}
		if seen.Older == nil {
			break
		}
		choice.Events.Before = *seen.Older
	}
	if next != 0 {
		t.Errorf("%d events are missing at the end of the list", next)
	}
}

// busy floods the history with the given number of successful deliveries.
func busy(m *Metrics, events int) {
	hop := sampleHop(0)
	for i := range events {
		hop.Event = &event.Event{ID: fmt.Sprint("good-", i), Source: "/s", Type: "t"}
		hop.Start = time.Now()
		m.Hop(hop)
	}
}

func TestALongAnswerIsCutBetweenLetters(t *testing.T) {
	t.Parallel()
	h := sampleHop(0)
	h.Result = &egress.Result{Status: 400, Attempts: 1, Err: errors.New("no"), Body: []byte(strings.Repeat("漢", 400))}
	if got := lineOf(h).Answer; got != strings.Repeat("漢", maxAnswer/3) {
		t.Errorf("got %q", got)
	}
}

func TestWhatFailedOutlivesABusyHour(t *testing.T) {
	t.Parallel()
	m, history := remembering()
	began := time.Now()
	bad := sampleHop(0)
	m.Hop(bad) // first a successful call, which must be kept because the same event then fails
	bad.Result = &egress.Result{Status: 503, Attempts: 1, Err: errors.New("not today"), Body: []byte("we are closed")}
	m.Hop(bad)
	busy(m, 200_000)
	seen := history.Events(adminapi.Choice{Events: adminapi.EventChoice{Troubled: true}})
	if len(seen.Events) != 1 || len(seen.Events[0].Hops) != 2 || seen.Events[0].Hops[1].Answer != "we are closed" {
		t.Errorf("of what failed it remembers %+v", seen.Events)
	}
	if seen := history.Events(adminapi.Choice{ID: "good-199999"}); len(seen.Events) != 1 {
		t.Error("it does not remember the last event")
	}
	if !seen.Since.After(began) || seen.Bytes > seen.MaxBytes {
		t.Errorf("it says that it remembers all since %v, in %d of %d bytes", seen.Since, seen.Bytes, seen.MaxBytes)
	}
}

func TestOfOrdinaryEventsAShareIsRememberedForLonger(t *testing.T) {
	t.Parallel()
	const events = 100_000
	old := func(sample float64) (n int) {
		m, history := rememberingWith(HistoryLimits{MaxBytes: 4 << 20, Sample: sample})
		busy(m, events)
		seen := history.Events(adminapi.Choice{Limit: events})
		for _, e := range seen.Events {
			var i int
			if _, err := fmt.Sscanf(e.Hops[0].ID, "good-%d", &i); err != nil {
				t.Fatal(err)
			}
			if i < events/4 {
				n++
			}
		}
		return n
	}
	for sample, want := range map[float64]int{-1: 0, 0.02: events / 4 / 50} {
		if n := old(sample); n < want*8/10 || n > want*12/10 {
			t.Errorf("with a share of %v it remembers %d of the first %d events, want some %d", sample, n, events/4, want)
		}
	}
}

// largest returns a hop whose strings all exceed maxText.
func largest(i int) *channel.Hop {
	long := strings.Repeat("x", 2*maxText)
	h := sampleHop(i)
	h.Channel.Name, h.Subscription.Name, h.Dest, h.Pod = long, long, long, long
	h.Event = &event.Event{
		ID: fmt.Sprint(i, long), Source: long, Type: long,
		Transport: []event.Attribute{{Name: "traceparent", Value: fmt.Sprintf("00-%032x-%s", i, long)}},
	}
	h.Result = &egress.Result{
		Status: 500, Err: errors.New(long), Body: []byte(long), Reply: &event.Event{ID: fmt.Sprint(long, i), Source: long},
	}
	return h
}

var errFailed = errors.New("it failed")

// The real memory use must stay within the limit for any input.
func TestAHistoryTakesNoMoreMemoryThanItMay(t *testing.T) {
	heap := func() int64 {
		runtime.GC()
		runtime.GC() // sync.Pool contents survive the first GC
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	for _, tt := range []struct {
		name string
		hop  func(i int) *channel.Hop
		most int64
	}{{"usual", sampleHop, 32 << 20}, {"largest", largest, 32 << 20}, {"the least history", largest, MinHistoryBytes}} {
		t.Run(tt.name, func(t *testing.T) {
			var known atomic.Pointer[meter]
			before := heap()
			history := NewHistory(HistoryLimits{MaxBytes: tt.most, Sample: 0.5})
			for i := 0; history.size() < tt.most*95/100; i++ {
				h := tt.hop(i)
				h.Subscription.UID, h.Result.Err = "u", nil
				if i%4 == 0 {
					h.Result.Err = errFailed
				}
				if history.hop(h, &known); i > 2_000_000 {
					t.Fatalf("it never fills: %d bytes", history.size())
				}
			}
			const beside = 32 << 10 // bytes of heap allowed for the test and the runtime
			took := heap() - before
			t.Logf("it takes %d bytes of %d, and says %d", took, tt.most, history.size())
			if took > tt.most+beside || took < tt.most*9/10 {
				t.Errorf("it takes %d bytes, want some %d", took, tt.most)
			}
			history.SetLimits(HistoryLimits{MaxBytes: -1})
			if took := heap() - before; took > shards*shardCost+beside {
				t.Errorf("turned off, it still takes %d bytes", took)
			}
			h := tt.hop(1)
			h.Start = time.Now()
			history.hop(h, &known)
			if seen := history.Events(adminapi.Choice{}); len(seen.Events) != 0 || len(history.Activity(adminapi.Choice{})) == 0 {
				t.Errorf("turned off, it remembers %+v, and should still count calls", seen)
			}
		})
	}
}

func TestSlowIsWhatTakesLongerThanUsual(t *testing.T) {
	t.Parallel()
	m, history := remembering()
	hop := sampleHop(0)
	for i, took := range []time.Duration{time.Second, 2 * time.Second, 5 * time.Second, time.Second} {
		hop.Event, hop.Took = &event.Event{ID: fmt.Sprint(i), Source: "/s", Type: "t"}, took
		m.Hop(hop)
	}
	seen := history.Events(adminapi.Choice{Events: adminapi.EventChoice{Troubled: true}})
	if len(seen.Events) != 1 || seen.Events[0].Hops[0].ID != "2" {
		t.Errorf("these are slow: %+v", seen.Events)
	}
}

func TestActivityIsOfTheLastMinute(t *testing.T) {
	t.Parallel()
	m, history := remembering()
	old := sampleHop(7)
	old.Start = time.Now().Add(-10 * time.Minute)
	m.Hop(old)
	for i := range 3 {
		h := sampleHop(i)
		h.Subscription = old.Subscription
		h.Start, h.Took, h.Pod = time.Now().Add(-time.Second), time.Second, "pod-1"
		if i == 2 {
			h.Result, h.Pod = &egress.Result{Err: errors.New("refused"), Waited: time.Second}, ""
		}
		m.Hop(h)
	}
	got := history.Activity(adminapi.Choice{Subscription: "sub"})
	if len(got) != 1 {
		t.Fatalf("got %+v", got)
	}
	want := adminapi.Activity{
		Channel: "ns/ch", Subscription: got[0].Subscription, Seconds: got[0].Seconds, Calls: 3, Failed: 1, InPod: 2,
		Took: 2 * time.Second, Pod: "pod-1", Problem: "refused",
		Recent: got[0].Recent, // not checked here, but in TestRecentCallsAreInParts
	}
	if got[0] != want {
		t.Errorf("got  %+v\nwant %+v", got[0], want)
	}
	if got := history.Activity(adminapi.Choice{Namespace: "other"}); len(got) != 0 {
		t.Errorf("another namespace has %+v", got)
	}
}

// The history must list a redrive before the delivery that it causes, even if that delivery is reported first.
func TestARedriveComesBeforeItsAttempt(t *testing.T) {
	t.Parallel()
	m, history := remembering()
	h := sampleHop(1)
	h.Start, h.Took = time.Now().Add(-time.Second), time.Millisecond
	m.Hop(h)
	m.End(&channel.End{Ending: channel.Redriven, Channel: h.Channel, Subscription: h.Subscription, Event: h.Event, Took: time.Hour})
	if all := history.Events(adminapi.Choice{}).Events; len(all) != 1 || all[0].Hops[0].Ending != adminapi.Redriven {
		t.Errorf("remembered is %+v", all)
	}
}

func TestAReplayIsRememberedAsNoTrouble(t *testing.T) {
	t.Parallel()
	m, history := remembering()
	h := sampleHop(1)
	m.End(&channel.End{Ending: channel.Replayed, Channel: h.Channel, Subscription: h.Subscription, Event: h.Event})
	if all := history.Events(adminapi.Choice{}).Events; len(all) != 1 || all[0].Hops[0].Ending != adminapi.Redriven || all[0].Hops[0].Troubled() {
		t.Errorf("remembered is %+v", all)
	}
}

func TestAllRatesAreOfTheSameTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, history := remembering()
		for i, want := range []float64{32, 59, 56} { // seconds covered: the uptime at first, then just under a minute
			time.Sleep(30 * time.Second)
			h := sampleHop(i)
			h.Subscription, h.Start = &channel.Subscription{UID: fmt.Sprint(i), Name: fmt.Sprint(i)}, time.Now()
			m.Hop(h)
			time.Sleep(2 * time.Second)
			all := history.Activity(adminapi.Choice{})
			if len(all) != min(i+1, 2) || all[0].Seconds != want || all[len(all)-1].Seconds != want {
				t.Errorf("got %+v, want all of %v s", all, want)
			}
		}
	})
}

func TestRecentCallsAreInParts(t *testing.T) {
	t.Parallel()
	now := time.Unix(1_000_000_002, 0) // 2 s into a bucket
	m := newMeter("uid", sampleHop(0).Channel, sampleHop(0).Subscription, time.Now())
	for _, ago := range []time.Duration{70 * time.Second, 60 * time.Second, 8 * time.Second, 3 * time.Second, 3 * time.Second, time.Second} {
		h := sampleHop(0)
		h.Start, h.Took = now.Add(-ago), 0
		m.add(h)
	}
	if got, want := m.read(now).Recent, [12]int64{0: 1, 10: 1, 11: 2}; got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

func BenchmarkRemember(b *testing.B) {
	for name, limits := range map[string]HistoryLimits{"on": {}, "off": {MaxBytes: -1}} {
		b.Run(name, func(b *testing.B) {
			history := NewHistory(limits)
			b.ReportAllocs()
			b.RunParallel(func(run *testing.PB) {
				h := sampleHop(int(time.Now().UnixNano()))
				h.Event.Transport = []event.Attribute{{Name: "traceparent", Value: "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"}}
				var known atomic.Pointer[meter]
				for run.Next() {
					history.hop(h, &known)
				}
			})
		})
	}
}

func BenchmarkEvents(b *testing.B) {
	m, history := remembering()
	busy(m, 100_000)
	b.ReportAllocs()
	for b.Loop() {
		if seen := history.Events(adminapi.Choice{Limit: 50}); len(seen.Events) != 50 {
			b.Fatal(len(seen.Events))
		}
	}
}

// A truncated list of Triggers must show that it is incomplete.
func TestNamesOfTriggersAreRememberedWhole(t *testing.T) {
	t.Parallel()
	if got := wholeNames("n/a,n/b"); got != "n/a,n/b" {
		t.Errorf("got %q", got)
	}
	all := strings.Repeat("shop/invoice,", 100)
	got := wholeNames(all)
	if known, more := strings.CutSuffix(got, ",..."); len(got) > maxText || !more || !strings.HasPrefix(all, known+",") {
		t.Errorf("got %q", got)
	}
}

func TestHistory_KeepsTheHopsOfAQuietNamespace(t *testing.T) {
	t.Parallel()
	history := NewHistory(HistoryLimits{MaxBytes: MinHistoryBytes})
	at := time.Now()
	add := func(namespace string, hops int) {
		for i := range hops {
			at = at.Add(time.Millisecond)
			history.add(&adminapi.Hop{Namespace: namespace, ID: fmt.Sprint(i), Start: at}, true)
		}
	}
	for n := range 100 { // take up all per-namespace lists (lanes) with namespaces that then go idle
		add(fmt.Sprint(n), 100)
	}
	at = at.Add(2 * time.Hour)
	add("noisy", 30_000)
	began := at
	add("quiet", 10)
	add("noisy", 30_000)
	quiet, noisy := history.Events(adminapi.Choice{Namespace: "quiet"}), history.Events(adminapi.Choice{Namespace: "noisy"})
	if len(quiet.Events) != 10 || quiet.Since.After(began) || !noisy.Since.After(began) || quiet.Bytes > quiet.MaxBytes {
		t.Errorf("%d quiet events in %d bytes; complete since %v, the noisy ones since %v", len(quiet.Events), quiet.Bytes, quiet.Since, noisy.Since)
	}
}
