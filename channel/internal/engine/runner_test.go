package engine_test

import (
	"context"
	"fmt"
	"iter"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// idle returns n channels with one subscription each.
func idle(n int) []*channel.Channel {
	var out []*channel.Channel
	for i := range n {
		out = append(out, &channel.Channel{
			Namespace: "ns", Name: fmt.Sprintf("c%d", i), URL: fmt.Sprintf("http://c%d", i),
			Subscriptions: []*channel.Subscription{{
				UID: fmt.Sprintf("u%d", i), Namespace: "ns", Name: fmt.Sprintf("s%d", i),
				Subscriber: &egress.Target{URL: fmt.Sprintf("http://s%d", i)},
			}},
		})
	}
	return out
}

// goroutines returns the number of live goroutines. It runs the GC first, because runtime.NumGoroutine may otherwise count up to
// 33 that have ended: the runtime frees them in batches.
func goroutines() int {
	runtime.GC()
	return runtime.NumGoroutine()
}

// Idle subscriptions must not have a goroutine each, because thousands of stacks take a lot of memory.
func TestRunner_AnIdleSubscriptionHasNoGoroutine(t *testing.T) {
	const n = 200
	Bubble(t, "rest", func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		synctest.Wait()
		before := goroutines()
		few := func(when string) {
			t.Helper()
			synctest.Wait()
			if more := goroutines() - before; more > n/20 {
				t.Errorf("%s: %d goroutines for %d subscriptions", when, more, n)
			}
		}
		w.Apply(idle(n)...)
		few("before any event")
		for i := range n {
			w.Step(fmt.Sprintf("http://s%d", i), Accept)
			w.Publish(fmt.Sprintf("c%d", i), NewEvent("e"))
		}
		few("after an event for each")
		for i := range n {
			if got := len(w.Called(fmt.Sprintf("http://s%d", i))); got != 1 {
				t.Errorf("step %d was called %d times, want once", i, got)
			}
			if lag := w.Lag(fmt.Sprintf("c%d", i), fmt.Sprintf("u%d", i)); lag != 0 {
				t.Errorf("channel %d: lag %d", i, lag)
			}
		}
	})
}

// closings is a backend that reports each closed subscription.
type closings struct {
	backend.Backend
	closed chan string // receives the subscription's group
}

type closing struct {
	backend.Rester
	closed func()
}

func (c *closings) Subscribe(ctx context.Context, log, group string, o backend.Options) (backend.Subscription, error) {
	s, err := c.Backend.Subscribe(ctx, log, group, o)
	if err != nil {
		return nil, err
	}
	return &closing{s.(backend.Rester), func() { c.closed <- group }}, nil
}

func (c *closing) Close() error {
	c.closed()
	return c.Rester.Close()
}

func TestRunner_AnIdleSubscriptionLeavesItsGroupWhenItIsRemoved(t *testing.T) {
	const n = 20
	Bubble(t, "rest", func(t *testing.T) {
		closed := make(chan string, n)
		w := NewWorld(t, func(c *channel.Config) { c.Backend = &closings{c.Backend, closed} })
		all := idle(n)
		w.Apply(all...)
		synctest.Wait()
		w.Apply(all[:n/2]...)
		synctest.Wait()
		if len(closed) != n/2 {
			t.Errorf("%d subscriptions closed after %d were removed", len(closed), n/2)
		}
		w.Stop()
		close(closed)
		if got := len(slices.Compact(slices.Sorted(values(closed)))); got != n {
			t.Errorf("%d subscriptions closed in the end, want %d", got, n)
		}
	})
}

func values(c <-chan string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for s := range c {
			if !yield(s) {
				return
			}
		}
	}
}

// anHour is a Sender whose calls take an hour.
type anHour struct{}

func (anHour) Send(ctx context.Context, _ *egress.Request, _ egress.Format, _ time.Duration) egress.Result {
	select {
	case <-time.After(time.Hour):
	case <-ctx.Done():
	}
	return egress.Result{Status: 202}
}

func TestRunner_WindowUsageCountsEventsInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := membackend.NewStore(membackend.Options{}).Connect()
		d, err := channel.New(channel.Config{Backend: store, Sender: anHour{}, Key: make([]byte, 32), Window: 10})
		if err != nil {
			t.Fatal(err)
		}
		defer d.Close(t.Context())
		one := func(name string, atOnce int) *channel.Channel {
			return &channel.Channel{Namespace: "n", Name: name, Subscriptions: []*channel.Subscription{
				{UID: name, Name: name, Subscriber: &egress.Target{URL: "http://" + name, MaxInFlight: atOnce}},
			}}
		}
		table := &channel.Table{Channels: []*channel.Channel{one("full", 0), one("half", 0), one("limited", 3)}}
		for _, c := range table.Channels {
			if _, err := store.EnsureLog(t.Context(), c.Log()); err != nil {
				t.Fatal(err)
			}
			if err := store.EnsureGroup(t.Context(), c.Log().Name, backend.Group{Name: c.Name}); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := d.Apply(table); err != nil {
			t.Fatal(err)
		}
		for name, n := range map[string]int{"full": 12, "half": 5, "limited": 12} {
			for i := range n {
				v := d.Hold()
				err := d.Publish(t.Context(), v.ByName("n", name), &event.Event{SpecVersion: "1.0", ID: string(rune('a' + i)), Source: "s", Type: "t"})
				v.Release()
				if err != nil {
					t.Fatal(err)
				}
			}
		}
		synctest.Wait()
		used := func(least float64) map[string]float64 {
			all := make(map[string]float64)
			for _, w := range d.Windows(least) {
				all[w.Subscription.Name] = w.Used
			}
			return all
		}
		if got := used(0.9); len(got) != 1 || got["full"] != 1 {
			t.Errorf("nearly full are %v, want the first alone", got)
		}
		if got := used(0.5); len(got) != 2 || got["half"] != 0.5 {
			t.Errorf("half full are %v", got)
		}
		time.Sleep(3 * time.Hour)
		if got := used(0.1); len(got) > 0 {
			t.Errorf("when all is delivered %v are used", got)
		}
	})
}

// Steps that hang keep their events in memory for minutes. They must not use up the budget that other steps need.
func TestBudget_HangingStepsLeaveMemoryForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hanging, events = 6, 200
		w := NewWorld(t, func(c *channel.Config) { c.Tuning.ByteBudget = 64 << 20 })
		defer w.Stop()
		release := make(chan struct{})
		for i := range hanging {
			w.Step(fmt.Sprintf("http://s%d", i), func(*egress.Request) egress.Result {
				<-release
				return egress.Result{Status: 202}
			})
		}
		w.Step(fmt.Sprintf("http://s%d", hanging), Accept)
		w.Apply(Sequence(hanging+1, channel.Never, nil)...)
		large := func(i int) {
			e := NewEvent(fmt.Sprint(i))
			e.Data = make([]byte, 250<<10)
			w.Publish(fmt.Sprintf("c%d", i%(hanging+1)), e)
		}
		for i := range events * (hanging + 1) {
			if i%(hanging+1) != hanging {
				large(i)
			}
		}
		time.Sleep(time.Second)
		for i := range events {
			large(hanging + i*(hanging+1))
		}
		time.Sleep(time.Minute)
		if n := len(w.Called(fmt.Sprintf("http://s%d", hanging))); n != events {
			t.Errorf("beside steps that hang %d of %d events have arrived", n, events)
		}
		close(release)
	})
}

func TestRunner_ParkedRecordsStopFetchingBeforeTheyFillTheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t, func(c *channel.Config) { c.Window, c.Backend = 16, plain{c.Backend} })
		defer w.Stop()
		w.Step("http://s0", Status(400, "no"))
		w.Apply(Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
			s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://nobody"}}
		})...)
		for i := range 100 {
			w.Publish("c0", NewEvent(fmt.Sprint(i)))
		}
		time.Sleep(time.Hour)
		// Fetching stops at 4 parked records. The test allows more, because records that were already fetched get parked too.
		if s, _ := w.Dispatcher.State("u0"); s.Parked < 4 || s.Parked > 16 {
			t.Errorf("%d parked, want a quarter of the window", s.Parked)
		}
		w.Step("http://nobody", Accept)
		time.Sleep(time.Hour)
		if n := w.Lag("c0", "u0"); n != 0 {
			t.Errorf("%d records left after the sink recovered", n)
		}
	})
}
