package channel_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// replay sends events again, and returns how it ended.
func (w *world) replay(c channel.ReplayChoice, to *egress.Target, rate float64) channel.LetterProgress {
	w.t.Helper()
	var last channel.LetterProgress
	if err := w.d.Replay(w.t.Context(), c, to, rate, func(p channel.LetterProgress) { last = p }); err != nil {
		w.t.Fatal(err)
	}
	return last
}

// delivered is what a choice means, of all subscriptions together.
func (w *world) delivered(c channel.ReplayChoice) (all channel.Delivered) {
	w.t.Helper()
	each, err := w.d.Delivered(w.t.Context(), c)
	if err != nil {
		w.t.Fatal(err)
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

// retaining is a sequence whose first channel keeps what was delivered.
func retaining(n int, mode channel.ShortCircuit, keep time.Duration) []*channel.Channel {
	table := sequence(n, mode, nil)
	table[0].Retain = keep
	return table
}

func TestWhatWasDeliveredGoesThroughTheFlowAgain(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Always, channel.Never} {
		bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := newWorld(t)
			defer w.stop()
			w.step("http://s0", reply(func(in *event.Event) *event.Event {
				return &event.Event{SpecVersion: "1.0", ID: in.ID, Source: "s0", Type: "resized", Data: in.Data}
			}))
			w.step("http://s1", accept)
			w.step("http://sibling", accept)
			table := retaining(2, mode, 24*time.Hour)
			table[0].Subscriptions = append(table[0].Subscriptions, &channel.Subscription{
				UID: "sibling", Namespace: "ns", Name: "sibling", Subscriber: &egress.Target{URL: "http://sibling"},
			})
			w.apply(table...)
			began := time.Now()
			for i := range 10 {
				w.publish("c0", ev(fmt.Sprint(i)).With(event.Attribute{Name: "mine", Value: "x"}))
				time.Sleep(time.Hour)
			}
			first := channel.ReplayChoice{Of: func(_ string, s *channel.Subscription) bool { return s.UID == "u0" }}
			if got := w.delivered(first); got.Events != 10 || got.Bytes != 90 || got.First.Sub(began) > time.Second || got.Last.Sub(began) < 9*time.Hour {
				t.Errorf("kept are %+v", got)
			}
			for range 2 { // they stay
				before := len(w.called("http://s0"))
				some := first
				some.Since, some.Until = began.Add(150*time.Minute), began.Add(330*time.Minute)
				if p := w.replay(some, nil, 0); p.Done != 3 || p.Failed != 0 || p.OrderLost {
					t.Errorf("ended with %+v", p)
				}
				time.Sleep(time.Minute)
				calls := w.called("http://s0")[before:]
				if len(calls) != 3 {
					t.Fatalf("the step was called %d times, want with the 3 events of these hours", len(calls))
				}
				for _, c := range calls {
					if e := c.event; !strings.Contains("345", e.ID) || e.Source != "test" || e.Get("mine") != "x" || e.Get(channel.ReplayAttribute) == "" {
						t.Errorf("it got %+v", e)
					}
				}
			}
			calls := w.called("http://s1")
			if len(calls) != 16 || calls[0].event.Get(channel.ReplayAttribute) != "" || calls[15].event.Get(channel.ReplayAttribute) == "" {
				t.Errorf("the next step was called %d times, the last time with %+v", len(calls), calls[len(calls)-1].event)
			}
			if n := len(w.called("http://sibling")); n != 10 {
				t.Errorf("the other subscription was called %d times, want once with each event", n)
			}
			left := w.backlog("c0", "u0")
			if left.Unsettled.Records+left.Kept.Records != 0 || left.Retained.Records != 10 || !left.Oldest().Equal(left.Retained.Oldest) {
				t.Errorf("left are %+v, want what was delivered, and not what was sent again", left)
			}
		})
	}
}

func TestAnObserverHearsOfAReplayedEventBeforeItsStepHasIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://s0", accept)
		table := retaining(1, channel.Always, time.Hour)
		w.apply(table...)
		w.publish("c0", ev("1"))
		time.Sleep(time.Minute)
		w.apply(pausing(table, table[0].Subscriptions[0].UID)...)
		w.replay(channel.ReplayChoice{}, nil, 0)
		if got := fmt.Sprint(w.endings()); got != "[completed replayed]" {
			t.Errorf("the endings are %s", got)
		}
	})
}

func TestAReplayToAnAddressPassesTheFlowBy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://s0", passOn(0))
		w.step("http://s1", accept)
		w.apply(retaining(2, channel.Always, time.Hour)...)
		for i := range 20 {
			w.publish("c0", ev(fmt.Sprint(i)))
		}
		time.Sleep(time.Second)
		down := 3
		w.step("http://new", func(r *egress.Request) egress.Result {
			switch {
			case r.Event.ID == "7":
				return status(400, "not that one")(r)
			case r.Event.ID == "8" && down > 0:
				down--
				return status(503, "")(r)
			}
			return passOn(7)(r)
		})
		to := &egress.Target{URL: "http://new"}
		p := w.replay(channel.ReplayChoice{}, to, 0)
		if p.Of != 20 || p.Looked != 20 || p.Done != 19 || p.Failed != 1 || !strings.Contains(fmt.Sprint(p.Why), "event 7: it was refused") {
			t.Errorf("ended with %+v", p)
		}
		time.Sleep(time.Minute)
		if a, b := len(w.called("http://s0")), len(w.called("http://s1")); a != 20 || b != 20 {
			t.Errorf("the steps were called %d and %d times, want once with each event", a, b)
		}
		err := w.d.Replay(t.Context(), channel.ReplayChoice{}, &egress.Target{URL: "http://nobody"}, 0, func(channel.LetterProgress) {})
		if err == nil || !strings.Contains(err.Error(), "http://nobody does not answer") {
			t.Errorf("to where nobody is: %v", err)
		}
	})
}

func TestAReplayKeepsItsPaceAndCanBeStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://s0", accept)
		table := retaining(1, channel.Never, 24*time.Hour)
		table[0].Ordered = true
		w.apply(table...)
		for i := range 1000 {
			w.publish("c0", ev(fmt.Sprint(i)).With(event.Attribute{Name: "partitionkey", Value: "k"}))
		}
		time.Sleep(time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		var last channel.LetterProgress
		err := w.d.Replay(ctx, channel.ReplayChoice{}, nil, 20, func(p channel.LetterProgress) { last = p })
		if !errors.Is(err, context.DeadlineExceeded) || last.Done < 195 || last.Done > 205 || !last.OrderLost {
			t.Errorf("after 10 s at 20 a second: %+v, %v", last, err)
		}
		time.Sleep(time.Minute)
		if n := len(w.called("http://s0")) - 1000; n != int(last.Done) {
			t.Errorf("%d arrived, after %d were sent", n, last.Done)
		}
		if p := w.replay(channel.ReplayChoice{Limit: 7, Fits: func(e *event.Event) bool { return strings.HasSuffix(e.ID, "3") }}, nil, 0); p.Done != 7 {
			t.Errorf("with a limit: %+v", p)
		}
	})
}

func TestWhatWasDeliveredGoesWhenItIsTooOldOrTooMuch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(c *channel.Config) { c.Tuning.RetainBytes = 100_000 })
		defer w.stop()
		w.step("http://s0", accept)
		table := retaining(1, channel.Never, 24*time.Hour)
		w.apply(table...)
		for i := range 1000 {
			e := ev(fmt.Sprint(i))
			e.Data = make([]byte, 1000)
			w.publish("c0", e)
			time.Sleep(time.Second)
		}
		time.Sleep(2 * time.Minute)
		got := w.delivered(channel.ReplayChoice{})
		if got.Bytes < 70_000 || got.Bytes > 100_000 || time.Since(got.Last) > 3*time.Minute {
			t.Errorf("kept are %+v, want the last ones, of 100,000 bytes or a little less", got)
		}
		time.Sleep(23 * time.Hour)
		if still := w.delivered(channel.ReplayChoice{}); still.Events != got.Events {
			t.Errorf("%d are left within their time, want %d", still.Events, got.Events)
		}
		time.Sleep(5 * time.Hour)
		if left := w.backlog("c0", "u0"); left != (channel.Backlog{}) {
			t.Errorf("left after their time are %+v", left)
		}

		w.publish("c0", ev("last"))
		time.Sleep(time.Minute)
		off := *table[0]
		off.Retain = 0
		w.apply(&off)
		time.Sleep(6 * time.Hour)
		if left := w.backlog("c0", "u0"); left != (channel.Backlog{}) {
			t.Errorf("left of a channel that keeps none any more are %+v", left)
		}
	})
}

// unkeeping is a backend that does not take what was delivered.
type unkeeping struct {
	backend.SideKeeper
	publish func(context.Context) error
}

func (u unkeeping) Publish(ctx context.Context, log string, r *backend.Record) error {
	if backend.IsRetained(log) {
		return u.publish(ctx)
	}
	return u.SideKeeper.Publish(ctx, log, r)
}

func TestWhatCannotBeKeptHoldsUpNothing(t *testing.T) {
	for name, publish := range map[string]func(context.Context) error{
		"it is refused": func(context.Context) error { return backend.ErrFull },
		"nobody answers": func(ctx context.Context) error {
			<-ctx.Done()
			return errors.Join(ctx.Err(), backend.ErrUnavailable)
		},
	} {
		bubble(t, name, func(t *testing.T) {
			w := newWorld(t, func(c *channel.Config) {
				c.Backend = unkeeping{c.Backend.(backend.SideKeeper), publish}
			})
			defer w.stop()
			w.step("http://s0", accept)
			w.apply(retaining(1, channel.Never, time.Hour)...)
			for i := range 1000 {
				w.publish("c0", ev(fmt.Sprint(i)))
			}
			time.Sleep(9 * time.Second)
			if n, left := len(w.called("http://s0")), w.lag("c0", "u0"); n != 1000 || left != 0 {
				t.Errorf("%d events were delivered, and %d are left", n, left)
			}
			count := make(map[channel.Ending]int)
			for _, e := range w.endings() {
				count[e]++
			}
			if count[channel.Completed] != 1000 || count[channel.Unretained] != 1000 {
				t.Errorf("records ended %v", count)
			}
		})
	}
}

// When the store is full, what was delivered makes room for what is to be delivered.
func TestWhatWasDeliveredGivesWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.stop()
		w.store = membackend.NewStore(membackend.Options{MaxBytes: 100_000})
		w.backend = w.store.Connect()
		w.start()
		defer w.stop()
		w.step("http://s0", accept)
		w.apply(retaining(1, channel.Never, time.Hour)...)
		refused := 0
		for i := range 500 {
			e := ev(fmt.Sprint(i))
			e.Data = make([]byte, 1000)
			v := w.d.Hold()
			c := v.ByName("ns", "c0")
			if w.d.Room(c) != nil || w.d.Publish(t.Context(), c, e) != nil {
				refused++
			}
			v.Release()
			time.Sleep(time.Second)
		}
		if refused > 60 {
			t.Errorf("%d of 500 events were refused", refused)
		}
	})
}

// An older release would never remove what was delivered. So a rollback does.
func TestARollbackRemovesWhatWasDelivered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://s0", accept)
		w.apply(retaining(1, channel.Never, 24*time.Hour)...)
		w.publish("c0", ev("1"))
		time.Sleep(time.Minute)
		to := channel.Rollback{}
		for _, want := range []int64{1, 0} {
			if waited, letters, err := w.d.RollBack(t.Context(), to); waited+letters != 0 || err != nil {
				t.Errorf("%d waited, %d letters, %v", waited, letters, err)
			}
			if got := w.backlog("c0", "u0").Retained.Records; got != want {
				t.Errorf("%d are kept, want %d", got, want)
			}
			to.Letters = io.Discard
		}
	})
}
