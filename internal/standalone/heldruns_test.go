package standalone

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/testing/memstore"
)

func claimsInMemory(t *testing.T) *channel.Claims {
	t.Helper()
	keys, err := claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32))
	if err != nil {
		t.Fatal(err)
	}
	room, err := claimcheck.New(claimcheck.Config{Stores: map[string]claimcheck.Store{"main": memstore.New()}, Current: "main", Keys: keys})
	if err != nil {
		t.Fatal(err)
	}
	claims, err := channel.NewClaims(channel.ClaimsConfig{Room: room})
	if err != nil {
		t.Fatal(err)
	}
	return claims
}

func TestAHeldRunIsFoundAndStaysCancelledWhenItsStepReturns(t *testing.T) {
	t.Parallel()
	for name, rest := range map[string]func() []*channel.Channel{
		"the channel is removed": func() []*channel.Channel { return nil },
		"the channel stays": func() []*channel.Channel {
			c := line(1, channel.Never)
			c[0].Subscriptions = nil
			return c
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorldWith(t, claimsInMemory(t))
				w.step("http://s0", unavailable)
				flow := func() []*channel.Channel {
					c := line(1, channel.Never)
					c[0].Subscriptions[0].Policy = patient
					return c
				}
				w.mustApply(flow()...)
				w.publish("c0", "cancelled")
				w.publish("c0", "other")
				w.mustApply(rest()...)
				after(drainTime + 10*time.Second)
				w.restart()
				w.mustApply(rest()...)

				if _, err := w.d.Cancel(t.Context(), channel.RunChoice{Namespace: "ns", ID: "cancelled"}); err != nil {
					t.Fatal(err)
				}
				runs, err := w.d.Runs(t.Context(), channel.RunChoice{})
				if err != nil || len(runs) != 1 || runs[0].Run.ID != "other" || runs[0].Waits != channel.ForFlow {
					t.Errorf("the runs are %+v, %v", runs, err)
				}

				before := w.called("http://s0")
				w.step("http://s0", nil)
				w.mustApply(flow()...)
				after(10 * time.Minute)
				if n := w.called("http://s0") - before; n != 1 {
					t.Errorf("the step got %d events once it was back, want only the other one", n)
				}
			})
		})
	}
}

// A join's journal also has bookkeeping records and parts that were already joined. Those must not count as undelivered events.
func TestOnlyWaitingPartsCountAsEventsOfARemovedFlow(t *testing.T) {
	t.Parallel()
	for name, waiting := range map[string]int64{"one waits": 1, "none waits": 0} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorldWith(t, claimsInMemory(t))
				w.step("http://s0", func(*egress.Request) egress.Result { return egress.Result{Status: 202} })
				flow := func(paused bool) *channel.Channel {
					c := line(1, channel.Never)[0]
					c.Subscriptions[0].AnswersWithin, c.Subscriptions[0].Paused = time.Hour, paused
					return c
				}
				w.mustApply(flow(false))
				for _, id := range []string{"1", "2", "3"} {
					w.publish("c0", id)
					after(100 * time.Millisecond)
				}
				joins := w.d.Joins(func(*channel.Channel, *channel.Subscription) bool { return true })
				if n, err := joins[0].End(t.Context(), channel.WaitChoice{Limit: 3 - int(waiting)}, join.Dropped); err != nil || n != 3-int(waiting) {
					t.Fatalf("%d waits have ended: %v", n, err)
				}
				after(time.Second)
				w.mustApply(flow(true)) // Pause the flow, so that the join's journal is not trimmed.
				w.mustApply()
				after(drainTime + 10*time.Second)
				if n := w.keptNow(channelRemoved); n != float64(waiting) || w.exists("ns/c0", "u0") != (waiting > 0) {
					t.Errorf("%v events count as kept, want %d; the channel is there: %t", n, waiting, w.exists("ns/c0", "u0"))
				}
			})
		})
	}
}
