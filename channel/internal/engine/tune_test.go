package engine_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestTune_ADispatcherIsTunedWhileItRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://s0", func(r *egress.Request) egress.Result {
			time.Sleep(2 * time.Second)
			return PassOn(0)(r)
		})
		w.Step("http://s1", PassOn(1))
		w.Apply(Sequence(2, channel.Always, nil)...)
		tune := func(tuning channel.Tuning) {
			t.Helper()
			if err := w.Dispatcher.Tune(tuning); err != nil {
				t.Fatal(err)
			}
			w.Publish("c0", NewEvent("1"))
			w.Sleep(10 * time.Second)
		}
		tune(channel.Tuning{})
		tune(channel.Tuning{CheckpointAfter: time.Minute})
		tune(channel.Tuning{CheckpointAfter: -1})
		if got, want := w.Travels(), "stored stored stored short-circuited stored stored"; got != want {
			t.Errorf("events came %s, want %s", got, want)
		}

		tune(channel.Tuning{Threshold: 10, MaxEventBytes: 20, ByteBudget: 1 << 20})
		bad := []channel.Tuning{{Threshold: 1 << 40}, {Threshold: 30, MaxEventBytes: 20}}
		for _, b := range bad {
			b.ByteBudget = 7
			if err := w.Dispatcher.Tune(b); err == nil {
				t.Errorf("%+v is taken", b)
			}
		}
		if at, most, budget := w.Claims.Threshold(), w.Claims.Limit(), w.Dispatcher.Budget.Total(); at != 10 || most != 20 || budget != 1<<20 {
			t.Errorf("threshold %d, at most %d, budget %d; want 10, 20 and 1 MiB", at, most, budget)
		}
		synctest.Wait()
	})
}

func TestTune_ADispatcherBeginsWithItsTuning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tuning := channel.Tuning{Threshold: 10, MaxEventBytes: 20, ByteBudget: 1 << 20, CheckpointAfter: -1}
		w := NewPayloadWorld(t, func(c *channel.Config) { c.Tuning = tuning })
		defer w.Stop()
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", PassOn(1))
		w.Apply(Sequence(2, channel.Always, nil)...)
		w.Publish("c0", NewEvent("1"))
		w.Sleep(10 * time.Second)
		if got, want := w.Travels(), "stored stored"; got != want {
			t.Errorf("events came %s, want %s", got, want)
		}
		if at, most, budget := w.Claims.Threshold(), w.Claims.Limit(), w.Dispatcher.Budget.Total(); at != 10 || most != 20 || budget != 1<<20 {
			t.Errorf("threshold %d, at most %d, budget %d; want 10, 20 and 1 MiB", at, most, budget)
		}

		for _, bad := range []channel.Tuning{{Threshold: 1 << 40}, {Threshold: 30, MaxEventBytes: 20}} {
			c := w.Dispatcher.Config
			c.Tuning = bad
			if _, err := channel.New(c); err == nil {
				t.Errorf("%+v is taken", bad)
			}
		}
	})
}
