package engine_test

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
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

func TestCaller_DoesNotWaitForTheFlowsReplyOrSink(t *testing.T) {
	for want, step := range map[string]func(*egress.Request) egress.Result{"end": FreshReply("end"), "s0 answered 400": Status(400, "no")} {
		Bubble(t, want, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.Step("http://s0", step)
			w.World.Step("http://slow", After(5*time.Minute, Accept))
			w.Apply(AsSequence("flow", Sequence(1, channel.Always, func(_ int, s *channel.Subscription) {
				s.Reply = &channel.Destination{Target: egress.Target{URL: "http://slow"}}
				s.DeadLetter = s.Reply
			}))...)
			if got := w.Ask(NewEvent("1"))(); got != want {
				t.Errorf("the caller has %q, want %q", got, want)
			}
			w.Sleep(time.Hour)
		})
	}
}

func TestCaller_TheAnswerIsPendingAgainDuringARedrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var faults *faultbackend.Backend
		w := NewPayloadWorld(t, func(c *channel.Config) { faults = faultbackend.New(c.Backend, nil); c.Backend = faults })
		defer w.Stop()
		w.Step("http://s0", Status(400, "no"))
		flow := func(paused bool) []*channel.Channel {
			return AsSequence("flow", Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Reply, s.Paused = nil, paused }))
		}
		w.Apply(flow(false)...)
		answer := w.Ask(NewEvent("1"))
		want := func(text string) {
			t.Helper()
			if got := answer(); got != text {
				t.Fatalf("the caller has %q, want %q", got, text)
			}
		}
		want("s0 answered 400")

		faults.SetPlan(faultbackend.Script(faultbackend.Rule{Op: faultbackend.Publish, First: 1, Last: -1, Fault: faultbackend.Fault{Do: faultbackend.Fail}}))
		if w.Dispatcher.Redrive(t.Context(), channel.LetterChoice{}, 0, func(channel.LetterProgress) {}) == nil {
			t.Fatal("a redrive needs no backend")
		}
		faults.SetPlan(nil)
		want("s0 answered 400")

		for _, again := range []struct {
			step   func(*egress.Request) egress.Result
			answer string
		}{{Status(403, "no"), "s0 answered 403: no"}, {FreshReply("end"), "end"}} {
			w.Step("http://s0", again.step)
			w.Apply(flow(true)...)
			w.Redrive(channel.LetterChoice{}, 0)
			want(callers.ErrPending.Error())
			w.Apply(flow(false)...)
			want(again.answer)
		}
	})
}

// After a crash, an event that had succeeded may run again and fail. That failure must not overwrite the stored answer.
func TestCaller_AFailureDoesNotReplaceAnAnswerThatCannotBeReadJustNow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://s0", FreshReply("end"))
		w.Apply(AsSequence("flow", Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Reply = nil }))...)
		w.Ask(NewEvent("1"))()
		w.Step("http://s0", Status(400, "no"))
		var reads atomic.Int32
		w.Blobs.SetPlan(func(op faultstore.Op, name string) error {
			if op == faultstore.Open && !strings.HasSuffix(name, "-accepted") && reads.Add(1) <= 3 {
				return claimcheck.ErrUnavailable
			}
			return nil
		})
		answer := w.Ask(NewEvent("1"))
		w.Sleep(time.Minute)
		w.Blobs.SetPlan(nil)
		if got := answer(); got != "end" {
			t.Errorf("the caller has %q", got)
		}
	})
}
