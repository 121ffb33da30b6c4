package channel_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

func TestACallerElsewhereDoesNotWaitForTheFlowsReplyOrSink(t *testing.T) {
	for want, step := range map[string]func(*egress.Request) egress.Result{"end": anew("end"), "s0 answered 400": status(400, "no")} {
		bubble(t, want, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			w.step("http://s0", step)
			w.world.step("http://slow", after(5*time.Minute, accept))
			w.apply(asSequence("flow", sequence(1, channel.Always, func(_ int, s *channel.Subscription) {
				s.Reply = &channel.Destination{Target: egress.Target{URL: "http://slow"}}
				s.DeadLetter = s.Reply
			}))...)
			if got := w.ask(ev("1"))(); got != want {
				t.Errorf("the caller has %q, want %q", got, want)
			}
			w.sleep(time.Hour)
		})
	}
}

// After a crash an event may run again, and fail although it was done.
func TestAFailureDoesNotReplaceAnAnswerThatCannotBeReadJustNow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://s0", anew("end"))
		w.apply(asSequence("flow", sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Reply = nil }))...)
		w.ask(ev("1"))()
		w.step("http://s0", status(400, "no"))
		var reads atomic.Int32
		w.vault.SetPlan(func(op faultstore.Op, name string) error {
			if op == faultstore.Open && !strings.HasSuffix(name, "-accepted") && reads.Add(1) <= 3 {
				return claimcheck.ErrUnavailable
			}
			return nil
		})
		answer := w.ask(ev("1"))
		w.sleep(time.Minute)
		w.vault.SetPlan(nil)
		if got := answer(); got != "end" {
			t.Errorf("the caller has %q", got)
		}
	})
}
