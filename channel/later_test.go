package channel_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// at is an event that is to be delivered so much later.
func at(id string, later time.Duration) *event.Event {
	return ev(id).With(event.Attribute{Name: "deliverat", Value: time.Now().Add(later).UTC().Format(time.RFC3339Nano)})
}

func TestEventsAreDeliveredWhenTheyAreToBe(t *testing.T) {
	if raceEnabled || testing.Short() {
		t.Skip(daysOfTicks)
	}
	bubble(t, "", func(t *testing.T) {
		w := newWorld(t, func(c *channel.Config) { c.Window = 16 })
		defer w.stop()
		w.step("http://s0", accept)
		w.apply(sequence(1, channel.Always, nil)...)
		time.Sleep(2 * time.Second) // the backend has said that it knows side logs
		want := make(map[string]time.Time)
		for i, later := range []time.Duration{
			20 * 24 * time.Hour, time.Hour + time.Minute, 10 * time.Minute, 15 * time.Second, time.Second, 300 * time.Millisecond, 0, -time.Hour,
		} {
			for j := range 40 {
				id := fmt.Sprintf("%v/%d", later, j)
				w.publish("c0", at(id, later))
				want[id] = time.Now().Add(max(0, later))
			}
			if i == 0 {
				time.Sleep(5 * time.Second)
			}
		}
		synctest.Wait()
		if s, _ := w.d.State("u0"); s.InFlight > 16 {
			t.Errorf("%d are in memory", s.InFlight)
		}
		if all, err := w.d.Statuses(t.Context(), func(*channel.Channel, *channel.Subscription) bool { return true }); err != nil ||
			all[0].Later+all[0].Unsettled.Records != 6*40 || all[0].Unsettled.Records > 16 {
			t.Errorf("%+v, %v; want nearly all of 240 for later, and no backlog", all, err)
		}
		time.Sleep(21 * 24 * time.Hour)
		for _, c := range w.called("http://s0") {
			if late := c.at.Sub(want[c.event.ID]); late < 0 || late > 2*time.Second {
				t.Errorf("%s was delivered %v late", c.event.ID, late)
			}
			delete(want, c.event.ID)
		}
		if len(want) > 0 || w.lag("c0", "u0") != 0 {
			t.Errorf("%d events were not delivered, %d are left", len(want), w.lag("c0", "u0"))
		}
	})
}

// A step may answer with an event for later: the next one gets it then, also if it would have got
// it without a store.
func TestAnAnswerForLaterWaits(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Always, channel.Never} {
		bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := newWorld(t)
			defer w.stop()
			w.step("http://s0", func(*egress.Request) egress.Result {
				return egress.Result{Status: 200, Reply: at("reminder", 3*24*time.Hour)}
			})
			w.step("http://s1", accept)
			w.apply(sequence(2, mode, nil)...)
			time.Sleep(2 * time.Second)
			began := time.Now()
			w.publish("c0", ev("1"))
			time.Sleep(4 * 24 * time.Hour)
			calls := w.called("http://s1")
			if len(calls) != 1 || calls[0].at.Sub(began).Round(time.Minute) != 3*24*time.Hour {
				t.Errorf("calls: %v", calls)
			}
			if n := len(w.called("http://s0")); n != 1 {
				t.Errorf("the first step ran %d times", n)
			}
		})
	}
}

func TestWhatIsForLaterOutlivesTheProcess(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newWorld(t)
		w.step("http://s0", accept)
		table := sequence(1, channel.Always, nil)
		w.apply(table...)
		time.Sleep(2 * time.Second)
		began := time.Now()
		w.publish("c0", at("1", 10*time.Minute))
		time.Sleep(5 * time.Minute)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_ = w.d.Close(ctx) // at once, as if it were killed
		time.Sleep(time.Second)
		w.start()
		defer w.stop()
		w.apply(table...)
		time.Sleep(time.Hour)
		calls := w.called("http://s0")
		if len(calls) != 1 || calls[0].at.Sub(began).Round(10*time.Second) != 10*time.Minute {
			t.Errorf("calls: %v", calls)
		}
	})
}
