package engine_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestDelay_EventsAreDeliveredWhenDue(t *testing.T) {
	if RaceEnabled || testing.Short() {
		t.Skip(DaysOfTicks)
	}
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t, func(c *channel.Config) { c.Window = 16 })
		defer w.Stop()
		w.Step("http://s0", Accept)
		w.Apply(Sequence(1, channel.Always, nil)...)
		time.Sleep(2 * time.Second) // let the engine discover that the backend supports side logs
		want := make(map[string]time.Time)
		for i, later := range []time.Duration{
			20 * 24 * time.Hour, time.Hour + time.Minute, 10 * time.Minute, 15 * time.Second, time.Second, 300 * time.Millisecond, 0, -time.Hour,
		} {
			for j := range 40 {
				id := fmt.Sprintf("%v/%d", later, j)
				w.Publish("c0", DelayedEvent(id, later))
				want[id] = time.Now().Add(max(0, later))
			}
			if i == 0 {
				time.Sleep(5 * time.Second)
			}
		}
		synctest.Wait()
		if s, _ := w.Dispatcher.State("u0"); s.InFlight > 16 {
			t.Errorf("%d are in memory", s.InFlight)
		}
		if all, err := w.Dispatcher.Statuses(t.Context(), func(*channel.Channel, *channel.Subscription) bool { return true }); err != nil ||
			all[0].Later+all[0].Unsettled.Records != 6*40 || all[0].Unsettled.Records > 16 {
			t.Errorf("%+v, %v; want nearly all of 240 for later, and no backlog", all, err)
		}
		time.Sleep(21 * 24 * time.Hour)
		for _, c := range w.Called("http://s0") {
			if late := c.At.Sub(want[c.Event.ID]); late < 0 || late > 2*time.Second {
				t.Errorf("%s was delivered %v late", c.Event.ID, late)
			}
			delete(want, c.Event.ID)
		}
		if len(want) > 0 || w.Lag("c0", "u0") != 0 {
			t.Errorf("%d events were not delivered, %d are left", len(want), w.Lag("c0", "u0"))
		}
	})
}

// A step may answer with a delayed event. The next step receives it when it is due, even with the short circuit on.
func TestDelay_AppliesToAStepsAnswer(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Always, channel.Never} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := NewWorld(t)
			defer w.Stop()
			w.Step("http://s0", func(*egress.Request) egress.Result {
				return egress.Result{Status: 200, Reply: DelayedEvent("reminder", 3*24*time.Hour)}
			})
			w.Step("http://s1", Accept)
			w.Apply(Sequence(2, mode, nil)...)
			time.Sleep(2 * time.Second)
			began := time.Now()
			w.Publish("c0", NewEvent("1"))
			time.Sleep(4 * 24 * time.Hour)
			calls := w.Called("http://s1")
			if len(calls) != 1 || calls[0].At.Sub(began).Round(time.Minute) != 3*24*time.Hour {
				t.Errorf("calls: %v", calls)
			}
			if n := len(w.Called("http://s0")); n != 1 {
				t.Errorf("the first step ran %d times", n)
			}
		})
	}
}

func TestDelay_SurvivesARestart(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t)
		w.Step("http://s0", Accept)
		table := Sequence(1, channel.Always, nil)
		w.Apply(table...)
		time.Sleep(2 * time.Second)
		began := time.Now()
		w.Publish("c0", DelayedEvent("1", 10*time.Minute))
		time.Sleep(5 * time.Minute)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_ = w.Dispatcher.Close(ctx) // no grace period, as in a kill
		time.Sleep(time.Second)
		w.Start()
		defer w.Stop()
		w.Apply(table...)
		time.Sleep(time.Hour)
		calls := w.Called("http://s0")
		if len(calls) != 1 || calls[0].At.Sub(began).Round(10*time.Second) != 10*time.Minute {
			t.Errorf("calls: %v", calls)
		}
	})
}
