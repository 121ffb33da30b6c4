package standalone

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
)

// world is a test fixture that runs a reconciler on an in-memory backend, and calls Go functions in place of HTTP steps. It must
// be created inside a synctest bubble.
type world struct {
	t       *testing.T
	dir     string
	backend *faultbackend.Backend
	late    *lateGroups
	d       *channel.Dispatcher
	l       *reconciler
	logs    *logbook
	stop    context.CancelFunc
	ended   sync.WaitGroup

	mu    sync.Mutex
	steps map[string]func(*egress.Request) egress.Result // keyed by URL
	calls map[string]int
}

const drainTime = 30 * time.Second

func newWorld(t *testing.T) *world { return newWorldWith(t, nil) }

// newWorldWith is like newWorld, with an optional payload store.
func newWorldWith(t *testing.T, claims *channel.Claims) *world {
	t.Helper()
	return newWorldOn(t, membackend.NewStore(membackend.Options{}), claims)
}

// newWorldOn creates a world on store, which several worlds can share like a broker.
func newWorldOn(t *testing.T, store *membackend.Store, claims *channel.Claims) *world {
	t.Helper()
	late := newLateGroups(t, store)
	w := &world{
		t: t, dir: t.TempDir(), logs: new(logbook), late: late,
		backend: faultbackend.New(late, nil),
		steps:   map[string]func(*egress.Request) egress.Result{},
		calls:   map[string]int{},
	}
	st, err := openState(w.dir)
	if err != nil {
		t.Fatal(err)
	}
	swap := swapbackend.New(swapbackend.Config{
		Home: func(string) string { return "memory" }, Refused: func(log string) { w.l.refused.note(log) },
	})
	if err := swap.Add("memory", w.backend); err != nil {
		t.Fatal(err)
	}
	w.d, err = channel.New(channel.Config{Backend: swap, Sender: w, Key: []byte("the key that all processes of a test share"), Claims: claims})
	if err != nil {
		t.Fatal(err)
	}
	w.l = &reconciler{
		backend: w.backend, dispatcher: w.d, logger: slog.New(w.logs), state: st,
		discarded: telemetry.NewDiscarded(), tally: newTally(), moves: make(map[string]chan bool),
	}
	ctx, stop := context.WithCancel(context.Background())
	w.stop = stop
	w.ended.Go(func() { w.l.run(ctx) })
	t.Cleanup(func() {
		stop()
		w.ended.Wait()
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := w.d.Close(ctx); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	return w
}

// lateGroups is a backend that mimics the embedded server: when the process exits, it loses the groups of logs that never
// received a record.
type lateGroups struct {
	*membackend.Backend
	t *testing.T

	mu           sync.Mutex
	unused, gone map[channel.Group]bool
}

func newLateGroups(t *testing.T, store *membackend.Store) *lateGroups {
	return &lateGroups{
		Backend: store.Connect(), t: t, unused: make(map[channel.Group]bool), gone: make(map[channel.Group]bool),
	}
}

func (l *lateGroups) EnsureLog(ctx context.Context, log backend.Log) (backend.Incarnation, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, group := range log.Groups.All() {
		l.note(ctx, log.Name, group)
	}
	return l.Backend.EnsureLog(ctx, log)
}

func (l *lateGroups) EnsureGroup(ctx context.Context, log string, group backend.Group) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.note(ctx, log, group)
	return l.Backend.EnsureGroup(ctx, log, group)
}

// note marks a group that is about to be created as unused, so that it is lost at exit unless its log receives a record.
func (l *lateGroups) note(ctx context.Context, log string, group backend.Group) {
	g := channel.Group{Log: log, UID: group.Name}
	if _, err := l.Backend.Lag(ctx, log, group.Name); l.gone[g] || errors.Is(err, backend.ErrNotFound) && backend.MainLog(log) == log {
		l.unused[g] = true
	}
	delete(l.gone, g)
}

func (l *lateGroups) Publish(ctx context.Context, log string, r *backend.Record) error {
	l.mu.Lock()
	maps.DeleteFunc(l.unused, func(g channel.Group, _ bool) bool { return g.Log == log })
	for g := range l.gone {
		if g.Log == log {
			l.t.Errorf("a record of log %s is lost to group %s, which was not made anew", log, g.UID)
		}
	}
	l.mu.Unlock()
	return l.Backend.Publish(ctx, log, r)
}

func (l *lateGroups) Lag(ctx context.Context, log, group string) (backend.Lag, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.gone[channel.Group{Log: log, UID: group}] {
		return backend.Lag{}, backend.ErrNotFound
	}
	return l.Backend.Lag(ctx, log, group)
}

// end simulates the exit of the process.
func (l *lateGroups) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.Copy(l.gone, l.unused)
	clear(l.unused)
}

// Send implements egress.Sender.
func (w *world) Send(_ context.Context, r *egress.Request, _ egress.Format, _ time.Duration) egress.Result {
	w.mu.Lock()
	w.calls[r.Target.URL]++
	f := w.steps[r.Target.URL]
	w.mu.Unlock()
	if f == nil {
		return egress.Result{Status: 200, Reply: r.Event}
	}
	return f(r)
}

func (w *world) step(url string, f func(*egress.Request) egress.Result) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.steps[url] = f
}

func (w *world) called(url string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.calls[url]
}

// apply applies a table with exactly the given channels.
func (w *world) apply(channels ...*channel.Channel) error {
	return w.l.apply(w.t.Context(), drainTime, func(func(string, string, string) string) (*channel.Table, error) {
		return &channel.Table{Channels: channels}, nil
	})
}

func (w *world) mustApply(channels ...*channel.Channel) {
	w.t.Helper()
	if err := w.apply(channels...); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) publish(name, id string) {
	w.t.Helper()
	v := w.d.Hold()
	defer v.Release()
	c := v.ByName("ns", name)
	if c == nil {
		w.t.Fatalf("no channel ns/%s", name)
	}
	e := &event.Event{SpecVersion: "1.0", ID: id, Source: "s", Type: "t"}
	if err := w.d.Publish(w.t.Context(), c, e); err != nil {
		w.t.Fatal(err)
	}
}

// exists reports whether a group has a position in a log.
func (w *world) exists(log, uid string) bool {
	_, err := w.backend.Lag(context.Background(), log, uid)
	return err == nil
}

// deadlines returns a copy of state.Deadlines.
func (w *world) deadlines() map[string]time.Time {
	w.l.mu.Lock()
	defer w.l.mu.Unlock()
	return maps.Clone(w.l.state.Deadlines)
}

// after lets simulated time pass.
func after(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// line returns n channels c0, c1, …, each with one step that replies to the next channel.
func line(n int, mode channel.ShortCircuit) []*channel.Channel {
	var out []*channel.Channel
	for i := range n {
		s := &channel.Subscription{
			UID: fmt.Sprintf("u%d", i), Namespace: "ns", Name: fmt.Sprintf("s%d", i),
			Subscriber: &egress.Target{URL: fmt.Sprintf("http://s%d", i)},
		}
		if i+1 < n {
			s.Reply = &channel.Destination{Channel: fmt.Sprintf("ns/c%d", i+1)}
		}
		out = append(out, &channel.Channel{
			Namespace: "ns", Name: fmt.Sprintf("c%d", i), ShortCircuit: mode,
			Hosts:         []string{fmt.Sprintf("c%d.ns", i)},
			Subscriptions: []*channel.Subscription{s},
		})
	}
	return out
}

// slow returns a step that takes d to answer.
func slow(d time.Duration) func(*egress.Request) egress.Result {
	return func(r *egress.Request) egress.Result {
		time.Sleep(d)
		return egress.Result{Status: 200, Reply: r.Event}
	}
}
