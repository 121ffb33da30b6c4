package limits_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

func unrepeatableStep(_ *testing.T, target egress.Target) *channel.Channel {
	c := Steps("a", egress.Policy{})[0]
	c.Subscriptions[0].Subscriber, c.Subscriptions[0].Unrepeatable = &target, true
	return c
}

func unrepeatableTask(t *testing.T, target egress.Target) *channel.Channel {
	c := WorkflowChannel(t, "ns", "c0", "t: "+WithFields("metadata: {sidestep.dev/repeatable: 'false'}", callForCustomer), "a")
	c.Subscriptions[0].Workflow.Targets["a"] = channel.Destination{Target: target}
	return c
}

func (w *limitWorld) delayIntents(delay func() time.Duration) {
	w.Blobs.SetPlan(func(op faultstore.Op, name string) error {
		if op == faultstore.Open && strings.Contains(name, "once-intent-") {
			time.Sleep(delay())
		}
		return nil
	})
}

func TestRate_HasNoBurstAfterASlowCall(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := newLimitWorld(t)
		defer w.close()
		w.firstTakes = 15 * time.Second
		c := unrepeatableStep(t, egress.Target{URL: "http://a", Rate: 1, MaxInFlight: 1})
		w.Apply(c)
		w.post("c0", "ada", 30)
		w.Sleep(20500 * time.Millisecond)
		w.want("ada", 7, 7, time.Second)
		w.Crash() // the waiting events have no intents yet, so they must not become dead letters
		w.startAnother(c)
		w.wantDrained(c)
		w.want("ada", 30, 30, 980*time.Millisecond)
	})
}

func TestRate_HasNoBurstAfterASlowPayloadStore(t *testing.T) {
	for name, kind := range map[string]func(*testing.T, egress.Target) *channel.Channel{"step": unrepeatableStep, "task": unrepeatableTask} {
		for _, then := range []string{"nothing", "stop", "edit", "later crash"} {
			Bubble(t, name+" "+then, func(t *testing.T) {
				w := newLimitWorld(t)
				defer w.close()
				c := kind(t, egress.Target{URL: "http://a", Rate: 1})
				w.Apply(c)
				back := time.Now().Add(4500 * time.Millisecond)
				w.delayIntents(func() time.Duration { return time.Until(back) })
				w.post("c0", "ada", 30)
				switch w.Sleep(6 * time.Second); then {
				case "stop":
					w.Stop()
					w.startAnother(c)
				case "edit":
					w.Apply(kind(t, egress.Target{URL: "http://a", Rate: 0.5}))
				case "later crash":
					w.Sleep(10 * time.Second)
					w.Crash()
					w.startAnother(c)
				}
				w.wantDrained(c)
				w.want("ada", 30, 30, 980*time.Millisecond)
			})
		}
	}
}

func TestRate_IsReachedWithAnUnevenPayloadStore(t *testing.T) {
	for _, rate := range []float64{0.5, 5, 200} {
		Bubble(t, fmt.Sprint(rate), func(t *testing.T) {
			w := newLimitWorld(t)
			defer w.close()
			w.Apply(unrepeatableStep(t, egress.Target{URL: "http://a", Rate: rate}))
			w.delayIntents(func() time.Duration { return rand.N(50 * time.Millisecond) })
			w.post("c0", "ada", 100)
			w.Sleep(time.Duration(100/rate*float64(time.Second)) + 200*time.Millisecond)
			w.want("ada", 100, 100, 0)
		})
	}
}
