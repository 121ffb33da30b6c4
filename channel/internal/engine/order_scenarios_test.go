package engine_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// ordered is a step on an ordered channel that refuses events with a bad key for as long as it is
// told to.
type ordered struct {
	*World
	table  []*channel.Channel
	refuse bool
	last   map[string]int // by key
	done   int
	// killed: processes died before they had settled all that they had done, so events may come again.
	killed bool
}

func newOrdered(t *testing.T, edit ...func(*channel.Config)) *ordered {
	o := &ordered{World: NewWorld(t, edit...), refuse: true, last: map[string]int{}}
	o.Step("http://s0", func(q *egress.Request) egress.Result {
		key, n := q.Event.Get("partitionkey"), 0
		o.Mu.Lock()
		defer o.Mu.Unlock()
		if o.refuse && strings.HasPrefix(key, "bad") {
			return Status(503, "")(q)
		}
		if _, err := fmt.Sscan(q.Event.ID, &n); err != nil {
			t.Error(err)
		}
		if n <= o.last[key] {
			if !o.killed {
				t.Errorf("event %d of key %s came after %d", n, key, o.last[key])
			}
			return Accept(q) // not counted: an event that came late for the first time is missing in the end
		}
		o.last[key] = n
		o.done++
		return Accept(q)
	})
	o.table = Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
		s.Policy = egress.Policy{Retry: 1000, Delay: time.Minute, Backoff: egress.Linear}
	})
	o.table[0].Ordered = true
	o.Apply(o.table...)
	time.Sleep(2 * time.Second)
	o.Publish("c0", Keyed("1", "first")) // with it the backend is asked what waits
	time.Sleep(time.Second)
	o.Mu.Lock()
	o.done = 0
	o.Mu.Unlock()
	return o
}

// count returns how many events were taken.
func (o *ordered) count() int {
	o.Mu.Lock()
	defer o.Mu.Unlock()
	return o.done
}

func (o *ordered) accept() {
	o.Mu.Lock()
	defer o.Mu.Unlock()
	o.refuse = false
}

// On an ordered channel, too, events that wait hold up none of other keys, however many they are,
// and are not in memory. When the step takes them they come in order.
func TestOrder_EventsThatWaitHoldUpNoOtherKey(t *testing.T) {
	n, keys := 100_000, 1000
	if RaceEnabled || testing.Short() {
		n, keys = 3_000, 100
	}
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t, func(c *channel.Config) { c.Window = 16 })
		defer o.Stop()
		before := goroutines()
		for i := range n {
			o.Publish("c0", Keyed(fmt.Sprint(i+1), fmt.Sprint("bad", i%keys)))
			if i%1000 != 999 {
				continue
			}
			began, done := time.Now(), o.count()
			o.Publish("c0", Keyed(fmt.Sprint(i+1), "good"))
			synctest.Wait()
			if o.count() != done+1 || time.Since(began) > 0 {
				t.Fatalf("with %d events waiting, one of another key did not get to the step at once", i)
			}
		}
		if left := o.Lag("c0", "u0"); left != int64(n) {
			t.Errorf("%d events wait, want %d", left, n)
		}
		if used := o.Dispatcher.Budget.Used(); used > 1<<20 {
			t.Errorf("%d bytes of the budget are used", used)
		}
		if more := goroutines() - before; more > 64 {
			t.Errorf("%d goroutines more than before", more)
		}
		o.accept()
		time.Sleep(10 * time.Minute)
		if left, want := o.Lag("c0", "u0"), n+n/1000; o.count() != want || left != 0 {
			t.Errorf("%d events were taken, and %d are left; want %d and 0", o.count(), left, want)
		}
	})
}

// Processes come and go while events wait, of which one after the other gets the records. Neither
// loses an event or its place.
func TestOrder_OutlivesTheProcessThatKeptIt(t *testing.T) {
	for _, kill := range []bool{false, true} {
		Bubble(t, fmt.Sprint("killed: ", kill), func(t *testing.T) {
			o := newOrdered(t, func(c *channel.Config) { c.Window = 8 })
			o.killed = kill
			n := 0
			for round := range 12 {
				for range 40 {
					n++
					o.Publish("c0", Keyed(fmt.Sprint(n), fmt.Sprint("bad", n%5)))
				}
				time.Sleep(time.Duration(round) * 17 * time.Second)
				former, connection := o.Dispatcher, o.Backend
				o.Backend = o.Store.Connect()
				o.Start(func(c *channel.Config) { c.Window = 8 })
				o.Apply(o.table...) // beside the former one, for a while
				time.Sleep(time.Duration(round%4) * time.Second)
				if kill {
					connection.(*membackend.Backend).Kill()
				}
				if err := former.Close(t.Context()); err != nil {
					t.Error(err)
				}
			}
			o.accept()
			time.Sleep(time.Hour)
			if left := o.Lag("c0", "u0"); o.count() != n || left != 0 {
				t.Errorf("%d events were taken, and %d are left; want %d and 0", o.count(), left, n)
			}
			o.Stop()
		})
	}
}

// Beside an older program, which knows no side logs, events with a key wait for none that was set
// aside; nor does a process that starts then wait to know these.
func TestOrder_NoKeyWaitsBesideAnOlderProgram(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t)
		for i := range 20 {
			o.Publish("c0", Keyed(fmt.Sprint(i+1), fmt.Sprint("bad", i%2)))
		}
		time.Sleep(10 * time.Second)
		o.Dispatcher.SetBesideOlderRelease(true)
		o.accept()
		o.Publish("c0", Keyed("21", "bad0"))
		time.Sleep(10 * time.Second)
		if o.count() != 1 {
			t.Errorf("%d events were taken, want the one that came since", o.count())
		}
		o.Stop()
		o.Backend = o.Store.Connect()
		o.Start()
		o.Dispatcher.SetBesideOlderRelease(true)
		o.Apply(o.table...)
		o.Publish("c0", Keyed("22", "bad0"))
		time.Sleep(10 * time.Second)
		if o.count() != 2 {
			t.Errorf("%d events were taken after a restart, want 2", o.count())
		}
		o.Stop()
	})
}

// What waits goes back to plain logs for an older program, in the order of each key.
func TestOrder_WhatWaitsForItsKeyIsLeftInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t, func(c *channel.Config) { c.Window = 8 })
		const n = 500
		for i := range n {
			o.Publish("c0", Keyed(fmt.Sprint(i+1), fmt.Sprint("bad", i*i%7)))
			time.Sleep(time.Second) // meanwhile the side log is read, and stored anew
		}
		o.Dispatcher.SetBesideOlderRelease(true)
		time.Sleep(time.Second)
		sub := *o.table[0].Subscriptions[0]
		sub.UID, sub.Name = "plain", "plain"
		plain := &channel.Channel{Namespace: "ns", Name: "plain", Ordered: true, Subscriptions: []*channel.Subscription{&sub}}
		o.Apply(append(o.table, plain)...)
		other, err := channel.New(channel.Config{Backend: o.Store.Connect(), Sender: o, Key: o.Dispatcher.Key})
		if err != nil {
			t.Fatal(err)
		}
		to := func(context.Context, string, string, bool) (*channel.Channel, error) { return plain, nil }
		if waited, _, err := other.RollBack(t.Context(), channel.Rollback{Log: to}); waited != n || err != nil {
			t.Errorf("%d waited, %v; want %d", waited, err, n)
		}
		if err := other.Close(t.Context()); err != nil {
			t.Error(err)
		}
		o.accept()
		time.Sleep(time.Hour)
		if o.count() != n || o.Lag("plain", "plain") != 0 {
			t.Errorf("%d events were taken, want %d", o.count(), n)
		}
		o.Stop()
	})
}

// breakable is a connection whose subscriptions to the logs of channels can be broken, and no others.
type breakable struct {
	*membackend.Backend
	end atomic.Pointer[context.CancelFunc] // of the last one
}

type breakableSubscription struct {
	backend.Leader
	life context.Context // until it is broken
}

func (b *breakable) Subscribe(ctx context.Context, log, group string, o backend.Options) (backend.Subscription, error) {
	s, err := b.Backend.Subscribe(ctx, log, group, o)
	if err != nil || strings.Contains(log, "//") {
		return s, err
	}
	life, end := context.WithCancel(context.Background())
	b.end.Store(&end)
	return &breakableSubscription{s.(backend.Leader), life}, nil
}

func (s *breakableSubscription) Receive(ctx context.Context) (*backend.Delivery, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.life, cancel)()
	d, err := s.Leader.Receive(ctx)
	if s.life.Err() != nil {
		return nil, backend.ErrUnavailable
	}
	return d, err
}

// The records go from one process to the other and back while both go on. Events that wait do not
// keep those of other keys from the step meanwhile, nor lose their order.
func TestOrder_OrderMovesBetweenProcessesThatGoOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t)
		o.Stop()
		came, last := map[string]bool{}, map[string]int{}
		o.Step("http://s0", func(q *egress.Request) egress.Result {
			key, n := q.Event.Get("partitionkey"), 0
			_, _ = fmt.Sscan(q.Event.ID, &n)
			o.Mu.Lock()
			defer o.Mu.Unlock()
			if o.refuse && strings.HasPrefix(key, "bad") {
				o.Mu.Unlock()
				time.Sleep(2 * time.Second)
				o.Mu.Lock()
				return Status(503, "")(q)
			}
			if !came[q.Event.ID] && n < last[key] {
				t.Errorf("event %d of key %s came after %d", n, key, last[key])
			}
			came[q.Event.ID], last[key] = true, max(n, last[key])
			return Accept(q)
		})
		var processes []*channel.Dispatcher
		var connections []*breakable
		for range 2 {
			b := &breakable{Backend: o.Store.Connect()}
			o.Backend = b
			o.Start(func(c *channel.Config) { c.Window = 8 })
			o.Apply(o.table...)
			processes, connections = append(processes, o.Dispatcher), append(connections, b)
			time.Sleep(time.Second)
		}
		n := 0
		for round := range 10 {
			for range 20 {
				n++
				o.Publish("c0", Keyed(fmt.Sprint(n), fmt.Sprint("bad", n%5)))
			}
			time.Sleep(time.Duration(61+round/2) * time.Second)
			(*connections[round%2].end.Load())()
			n++
			o.Publish("c0", Keyed(fmt.Sprint(n), "good"))
			time.Sleep(20 * time.Second)
			o.Mu.Lock()
			if !came[fmt.Sprint(n)] {
				t.Errorf("round %d: an event of another key does not come", round)
			}
			o.Mu.Unlock()
		}
		o.accept()
		time.Sleep(2 * time.Hour)
		o.Mu.Lock()
		all := len(came)
		o.Mu.Unlock()
		if left := o.Lag("c0", "u0"); all != n || left != 0 {
			t.Errorf("%d events came, and %d are left; want %d and 0", all, left, n)
		}
		for _, d := range processes {
			if err := d.Close(t.Context()); err != nil {
				t.Error(err)
			}
		}
	})
}

// An attempt fails just when its process has lost the records, so that the event waits in memory, and those
// behind it fill the window. The process still leaves the side log to the next one.
func TestOrder_AFullWindowDoesNotKeepTheWaitingEventsFromTheNextProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t)
		o.Stop()
		first := &breakable{Backend: o.Store.Connect()}
		for _, b := range []backend.Backend{first, o.Store.Connect()} {
			o.Backend = b
			o.Start(func(c *channel.Config) { c.Window = 8 })
			defer func(d *channel.Dispatcher) {
				if err := d.Close(t.Context()); err != nil {
					t.Error(err)
				}
			}(o.Dispatcher)
			o.Apply(o.table...)
			time.Sleep(time.Second)
		}
		var attempts atomic.Int64
		var came atomic.Bool
		lost := make(chan struct{})
		o.Step("http://s0", func(q *egress.Request) egress.Result {
			if q.Event.ID == "other" {
				came.Store(true)
				return Accept(q)
			}
			if attempts.Add(1) == 3 {
				time.Sleep(time.Second) // the window fills
				(*first.end.Load())()
				time.Sleep(time.Millisecond)
				close(lost)
			}
			return Status(503, "")(q)
		})
		for n := range 20 {
			o.Publish("c0", Keyed(fmt.Sprint(n), "bad"))
		}
		<-lost
		o.Publish("c0", Keyed("other", "good"))
		time.Sleep(20 * time.Second)
		if !came.Load() {
			t.Error("an event of another key does not come")
		}
	})
}

func TestOrder_AnEventThatHasWaitedBehindItsKeyMayStillAnswerToItsBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		c := Broker(t, channel.Always, [2]string{"first", "t"}, [2]string{"second", "next"})
		c[1].Ordered = true
		w.Step("http://first", Status(500, "not yet"))
		w.Step("http://second", Accept)
		w.Apply(c...)
		w.Publish("b", Keyed("1", "k"))
		time.Sleep(time.Second)
		w.Publish("b", Keyed("2", "k"))
		synctest.Wait()
		w.Step("http://first", Answering("next"))
		time.Sleep(time.Minute)
		w.WantLetters()
		if n := len(w.Called("http://second")); n != 2 {
			t.Errorf("%d of 2 answers have gone on", n)
		}
	})
}
