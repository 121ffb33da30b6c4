package channel_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

// retrying has the steps of a table tried again after some minutes.
func retrying(table []*channel.Channel) []*channel.Channel {
	for _, c := range table {
		c.Subscriptions[0].Policy = egress.Policy{Retry: 3, Delay: 3 * time.Minute, Backoff: egress.Linear}
	}
	return table
}

func TestAnEarlyAnswerMeetsItsEventWhenTheFlowIsShortened(t *testing.T) {
	slowly := after(70*time.Second, accept)
	for name, c := range map[string]struct {
		first func(*egress.Request) egress.Result
		then  []*channel.Channel
	}{
		"the call fails, and its channel drains on": {status(500, ""), shortened("abwz", "wz")},
		"the call fails, and its channel goes":      {status(500, ""), lettered("wz")},
		"the call fails, and the edit is undone":    {status(500, ""), lettered("abwz")},
		"the call lasts, and its channel drains on": {slowly, shortened("abwz", "wz")},
		"the call lasts, and the edit is undone":    {slowly, lettered("abwz")},
	} {
		bubble(t, name, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			w.world.step("http://w", c.first)
			w.step("http://z", accept)
			w.apply(retrying(lettered("abwz"))...)
			w.publish("c2", ev("1"))
			link := w.links("http://w")[0]
			w.step("http://w", accept)
			w.answer(link, ev("early"))
			w.apply(retrying(shortened("abwz", "wz"))...)
			w.sleep(5 * time.Second)
			w.apply(retrying(c.then)...)
			w.sleep(time.Hour)
			w.wantLetters()
			w.wantAt("http://z", "early[]")
		})
	}
}

// The answer is accepted while nobody leads. The next leader takes the wait in order to move it, and reads the answer before a
// slow store says where the wait has gone.
func TestAnAnswerMeetsAWaitThatIsBeingMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://w", accept)
		w.step("http://z", accept)
		w.apply(lettered("abwz")...)
		w.publish("c2", ev("1"))
		link := w.links("http://w")[0]
		w.apply(pausing(lettered("abwz"), "u2")...)
		w.sleep(time.Second)
		w.answer(link, ev("late"))
		w.vault.SetPlan(func(op faultstore.Op, _ string) error {
			time.Sleep(map[faultstore.Op]time.Duration{faultstore.Open: 10 * time.Millisecond, faultstore.Put: time.Second}[op])
			return nil
		})
		w.apply(shortened("abwz", "wz")...)
		w.wantAt("http://z", "late[]")
	})
}

// The task that has ended the wait dies while the next step has the answer, and so the late step is called again.
func TestAnEarlyAnswerGoesOnFromItsOwnStepAfterAnEditAndACrash(t *testing.T) {
	bubble(t, "a step in front", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer func() { w.stop() }()
		edited := retrying(lettered("xwz"))
		for _, c := range edited {
			c.ShortCircuit = channel.Always
		}
		w.step("http://w", status(500, ""))
		w.world.step("http://z", after(5*time.Minute, accept))
		w.apply(retrying(lettered("wz"))...)
		w.publish("c0", ev("1"))
		w.answer(w.links("http://w")[0], ev("early"))
		w.step("http://w", accept)
		w.apply(edited...)
		for len(w.called("http://z")) == 0 {
			w.sleep(time.Second)
		}
		w.backend.(*membackend.Backend).Kill()
		dead, cancel := context.WithCancel(t.Context())
		cancel()
		_ = w.d.Close(dead)
		w.backend = w.store.Connect()
		w.step("http://z", accept)
		w.start(func(c *channel.Config) { c.Claims = w.claims })
		w.apply(edited...)
		w.sleep(time.Hour)
		w.wantLetters()
		w.wantAt("http://z", "early[]", "early[]")
		for _, c := range w.called("http://w") {
			if c.event.ID != "1" {
				t.Errorf("the late step has got %s", c.event.ID)
			}
		}
	})
}
