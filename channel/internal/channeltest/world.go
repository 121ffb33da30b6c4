package channeltest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// World is a dispatcher on an in-memory backend, with functions as steps.
type World struct {
	T          *testing.T
	Store      *membackend.Store
	Backend    backend.Backend
	Dispatcher *channel.Dispatcher
	Pods       channel.Pods                                      // may be nil
	New        func(channel.Config) (*channel.Dispatcher, error) // replaces channel.New if set

	Mu     sync.Mutex
	Steps  map[string]func(*egress.Request) egress.Result // keyed by URL
	Calls  []call
	ends   []channel.Ending
	Failed []string         // "step: cause" for each permanent failure
	hops   []channel.Travel // how each event reached its step
	Waits  []time.Duration  // the retry delays reported to the Observer
	// UnwantedEvents counts the events that matched no Trigger of their Broker.
	UnwantedEvents int
	KeysMissing    int // counts the events that an ordered channel got without a key
}

type call struct {
	URL   string
	Event *event.Event
	At    time.Time
}

func NewWorld(t *testing.T, edit ...func(*channel.Config)) *World {
	w := &World{T: t, Store: membackend.NewStore(membackend.Options{}), Steps: map[string]func(*egress.Request) egress.Result{}}
	w.Backend = w.Store.Connect()
	w.Start(edit...)
	return w
}

func (w *World) Start(edit ...func(*channel.Config)) {
	w.T.Helper()
	c := channel.Config{
		Backend: w.Backend, Sender: w, Observer: w, Pods: w.Pods,
		Key: []byte("0123456789abcdef0123456789abcdef"),
	}
	for _, e := range edit {
		e(&c)
	}
	var err error
	if w.New == nil {
		w.Dispatcher, err = channel.New(c)
	} else {
		w.Dispatcher, err = w.New(c)
	}
	if err != nil {
		w.T.Fatal(err)
	}
}

// Stop must be called before a synctest bubble ends.
func (w *World) Stop() {
	w.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := w.Dispatcher.Close(ctx); err != nil {
		w.T.Errorf("close: %v", err)
	}
}

func (w *World) Send(ctx context.Context, r *egress.Request, _ egress.Format, timeout time.Duration) egress.Result {
	w.Mu.Lock()
	w.Calls = append(w.Calls, call{r.Target.URL, r.Event, time.Now()})
	f := w.Steps[r.Target.URL]
	w.Mu.Unlock()
	if f == nil {
		return egress.Result{Err: fmt.Errorf("nobody listens on %s", r.Target.URL)}
	}
	return f(r)
}

func (w *World) Hop(h *channel.Hop) {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	if h.Result.Err != nil && !h.Stores {
		w.Waits = append(w.Waits, h.Pause.Round(time.Second))
	}
	if h.Leg != channel.ToStep {
		return
	}
	w.hops = append(w.hops, h.Travel)
}

// Travels lists, for each call of a step, how the event got there: stored, short-circuited or colocated.
func (w *World) Travels() string {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	var out []string
	for _, t := range w.hops {
		out = append(out, t.String())
	}
	return strings.Join(out, " ")
}

func (w *World) End(e *channel.End) {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	w.ends = append(w.ends, e.Ending)
	if e.KeyMissing {
		w.KeysMissing++
	}
	if e.Cause != "" {
		w.Failed = append(w.Failed, fmt.Sprintf("%s/%s: %s", e.Subscription.Namespace, e.Subscription.Name, e.Cause))
	}
}

func (w *World) Unwanted(*channel.Channel) {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	w.UnwantedEvents++
}

func (w *World) Step(url string, f func(*egress.Request) egress.Result) {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	w.Steps[url] = f
}

func (w *World) Called(url string) []call {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	var out []call
	for _, c := range w.Calls {
		if c.URL == url {
			out = append(out, c)
		}
	}
	return out
}

// Endings returns the outcomes of all records so far. They are sorted, because the order in which records finish can vary.
func (w *World) Endings() []channel.Ending {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	return slices.Sorted(slices.Values(w.ends))
}

// Apply creates the channels' logs and groups, applies them as the table, and returns its epoch.
func (w *World) Apply(channels ...*channel.Channel) uint64 {
	w.T.Helper()
	ctx := w.T.Context()
	for _, c := range channels {
		if _, err := w.Backend.EnsureLog(ctx, c.Log()); err != nil {
			w.T.Fatal(err)
		}
		for _, s := range c.Subscriptions {
			if err := w.Backend.EnsureGroup(ctx, c.Log().Name, backend.Group{Name: s.UID}); err != nil {
				w.T.Fatal(err)
			}
		}
	}
	epoch, err := w.Dispatcher.Apply(&channel.Table{Channels: channels})
	if err != nil {
		w.T.Fatal(err)
	}
	return epoch
}

func (w *World) Publish(name string, e *event.Event) {
	w.T.Helper()
	v := w.Dispatcher.Hold()
	defer v.Release()
	c := v.ByName("ns", name)
	if c == nil {
		w.T.Fatalf("no channel ns/%s", name)
	}
	if err := w.Dispatcher.Publish(w.T.Context(), c, e); err != nil {
		w.T.Fatal(err)
	}
}

// Lag returns the number of a group's unacked records, including records that wait in side logs.
func (w *World) Lag(name, uid string) int64 { return w.Backlog(name, uid).Unsettled.Records }

func (w *World) Backlog(name, uid string) channel.Backlog {
	w.T.Helper()
	left, err := channel.BacklogOf(w.T.Context(), w.Backend, channel.Group{Log: "ns/" + name, UID: uid})
	if err != nil {
		w.T.Fatal(err)
	}
	return left
}

func (w *World) Letters(q channel.DeadLetterQuery) []channel.DeadLetter {
	w.T.Helper()
	all, err := w.Dispatcher.DeadLetters(w.T.Context(), q)
	if err != nil {
		w.T.Fatal(err)
	}
	return all
}

// EditWorld has the steps a to e, x and y, which append their letter to an event's type. The step b fails until Heal is called
// for it. The flow replies to http://end.
type EditWorld struct{ *World }

func NewEditWorld(t *testing.T, failure int) EditWorld {
	w := EditWorld{NewWorld(t)}
	w.Heal("abcdexy")
	w.Step("http://b", Status(failure, "no"))
	w.Step("http://end", Accept)
	return w
}

func (w EditWorld) Heal(letters string) {
	for _, letter := range letters {
		w.Step("http://"+string(letter), Reply(func(in *event.Event) *event.Event {
			out := *in
			out.Type += string(letter)
			return &out
		}))
	}
}

// Edit applies a version of the flow, given as its steps' letters. Removed channels stay in the table to drain.
func (w EditWorld) Edit(letters string) {
	table := Steps(letters, egress.Policy{Retry: 100, Delay: time.Minute, Backoff: egress.Linear})
	table[len(table)-1].Subscriptions[0].Reply = ToURL("end")
	v := w.Dispatcher.Hold()
	former := v.Table().Channels
	v.Release()
	for _, c := range former[min(len(table), len(former)):] {
		lost := *c
		lost.Draining, table = true, append(table, &lost)
	}
	w.Apply(table...)
}

func Check(err error) {
	if err != nil {
		panic(err)
	}
}

// WantJoined sleeps for the given time, and checks the Summary of each event that http://reply has received.
func (w *World) WantJoined(pause time.Duration, want ...string) {
	w.T.Helper()
	time.Sleep(pause)
	var got []string
	for _, c := range w.Called("http://reply") {
		got = append(got, Summary(w.T, c.Event))
	}
	if !slices.Equal(got, want) {
		w.T.Fatalf("the reply has got %q, want %q", got, want)
	}
}

func (w *World) WantLetters(want ...string) {
	w.T.Helper()
	var got []string
	for _, l := range w.Letters(channel.DeadLetterQuery{Limit: 100}) {
		got = append(got, l.Reason)
	}
	if !slices.Equal(got, want) {
		w.T.Fatalf("dead letters %q, want %q", got, want)
	}
}

func (w *World) RedriveAll() {
	w.T.Helper()
	if err := w.Dispatcher.Redrive(w.T.Context(), channel.LetterChoice{}, 0, func(channel.LetterProgress) {}); err != nil {
		w.T.Fatal(err)
	}
}

// JoinTest runs a test with steps b0 and b1 that answer, and a reply that accepts.
func JoinTest(t *testing.T, test func(w *World)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://b0", AnswerAs("b0"))
		w.Step("http://b1", AnswerAs("b1"))
		w.Step("http://reply", Accept)
		test(w)
	})
}

// Status returns the status of the named subscription, which must be unique.
func (w *World) Status(name string) channel.Status {
	w.T.Helper()
	all, err := w.Dispatcher.Statuses(w.T.Context(), func(_ *channel.Channel, s *channel.Subscription) bool { return s != nil && s.Name == name })
	if err != nil || len(all) != 1 || all[0].Unknown != nil {
		w.T.Fatalf("%+v, %v", all, err)
	}
	return all[0]
}

// Redrive redrives the chosen dead letters, and returns the final progress report.
func (w *World) Redrive(c channel.LetterChoice, rate float64) channel.LetterProgress {
	w.T.Helper()
	var last channel.LetterProgress
	if err := w.Dispatcher.Redrive(w.T.Context(), c, rate, func(p channel.LetterProgress) { last = p }); err != nil {
		w.T.Fatal(err)
	}
	return last
}

// Replay replays the chosen events, and returns the final progress report.
func (w *World) Replay(c channel.ReplayChoice, to *egress.Target, rate float64) channel.LetterProgress {
	w.T.Helper()
	var last channel.LetterProgress
	if err := w.Dispatcher.Replay(w.T.Context(), c, to, rate, func(p channel.LetterProgress) { last = p }); err != nil {
		w.T.Fatal(err)
	}
	return last
}

// Delivered returns the totals, over all subscriptions, of the retained events that c selects.
func (w *World) Delivered(c channel.ReplayChoice) (all channel.Delivered) {
	w.T.Helper()
	each, err := w.Dispatcher.Delivered(w.T.Context(), c)
	if err != nil {
		w.T.Fatal(err)
	}
	for _, d := range each {
		all.Events, all.Bytes = all.Events+d.Events, all.Bytes+d.Bytes
		if all.First.IsZero() || !d.First.IsZero() && d.First.Before(all.First) {
			all.First = d.First
		}
		if d.Last.After(all.Last) {
			all.Last = d.Last
		}
	}
	return all
}

// AllLetters returns the stored dead letters, with their events and causes.
func (w *World) AllLetters() []channel.Letter {
	w.T.Helper()
	all, err := w.Dispatcher.Letters(w.T.Context(), channel.LetterChoice{})
	if err != nil {
		w.T.Fatal(err)
	}
	return all
}
