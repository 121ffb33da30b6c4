package channel_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/callers"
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

func TestALocationHasNoAnswerYetWhileARedrivenEventIsUnderWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var faults *faultbackend.Backend
		w := newPayloadWorld(t, func(c *channel.Config) { faults = faultbackend.New(c.Backend, nil); c.Backend = faults })
		defer w.stop()
		w.step("http://s0", status(400, "no"))
		flow := func(paused bool) []*channel.Channel {
			return asSequence("flow", sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Reply, s.Paused = nil, paused }))
		}
		w.apply(flow(false)...)
		answer := w.ask(ev("1"))
		want := func(text string) {
			t.Helper()
			if got := answer(); got != text {
				t.Fatalf("the caller has %q, want %q", got, text)
			}
		}
		want("s0 answered 400")

		faults.SetPlan(faultbackend.Script(faultbackend.Rule{Op: faultbackend.Publish, First: 1, Last: -1, Fault: faultbackend.Fault{Do: faultbackend.Fail}}))
		if w.d.Redrive(t.Context(), channel.LetterChoice{}, 0, func(channel.LetterProgress) {}) == nil {
			t.Fatal("a redrive needs no backend")
		}
		faults.SetPlan(nil)
		want("s0 answered 400")

		for _, again := range []struct {
			step   func(*egress.Request) egress.Result
			answer string
		}{{status(403, "no"), "s0 answered 403: no"}, {anew("end"), "end"}} {
			w.step("http://s0", again.step)
			w.apply(flow(true)...)
			w.redrive(channel.LetterChoice{}, 0)
			want(callers.ErrPending.Error())
			w.apply(flow(false)...)
			want(again.answer)
		}
	})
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
