package engine_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// panicsFor returns a step that panics if the event's id begins with "bad", and otherwise calls f.
func panicsFor(f func(*egress.Request) egress.Result) func(*egress.Request) egress.Result {
	return func(r *egress.Request) egress.Result {
		if strings.HasPrefix(r.Event.ID, "bad") {
			panic(panics.Injected{})
		}
		return f(r)
	}
}

// panicsAt returns a world whose backend panics in the calls that match.
func panicsAt(t *testing.T, match func(faultbackend.Call) bool) *World {
	return NewWorld(t, func(c *channel.Config) {
		c.Backend = faultbackend.New(c.Backend, func(call faultbackend.Call) faultbackend.Fault {
			if match(call) {
				panic(panics.Injected{})
			}
			return faultbackend.Fault{}
		})
	})
}

func TestPanics_APanicMakesADeadLetterOfItsEventAlone(t *testing.T) {
	for name, ordered := range map[string]bool{"Unordered": false, "PerKey": true} {
		Bubble(t, name, func(t *testing.T) {
			memory := budget.New(1 << 20)
			w := NewPayloadWorld(t, func(c *channel.Config) { c.Window, c.Budget = 1, memory })
			defer w.Stop()
			w.Step("http://s0", PassOn(0))
			w.Step("http://s1", panicsFor(FreshReply("end")))
			c := AsSequence("flow", Sequence(2, channel.Always, nil))
			c[1].Ordered = ordered
			w.Apply(c...)
			bad, good := w.Ask(Keyed("bad", "k")), w.Ask(Keyed("good", "k"))
			if got := bad() + "; " + good(); got != "s1 internal error; end" {
				t.Errorf("the callers have %q", got)
			}
			if l := w.AllLetters(); len(l) != 1 || l[0].Subscription != "ns/seq-1" || l[0].Reason != "internal error" || l[0].Cause != "internal-error" {
				t.Errorf("the dead letters are %+v", l)
			}
			if epoch := w.Apply(c...); memory.Used() != 0 || w.Dispatcher.Observed() != epoch {
				t.Errorf("%d bytes of the budget are still used, and table %d of %d", memory.Used(), w.Dispatcher.Observed(), epoch)
			}
		})
	}
}

func TestPanics_APanicForOneTriggerLeavesTheOthersAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://one", panicsFor(Accept))
		w.Step("http://two", Accept)
		w.Apply(Broker(t, channel.Always, [2]string{"one", "t"}, [2]string{"two", "t"})...)
		w.Publish("b", NewEvent("bad"))
		time.Sleep(time.Minute)
		w.WantLetters("internal error")
		if n := len(w.Called("http://two")); n != 1 {
			t.Errorf("the other Trigger got the event %d times", n)
		}
	})
}

func TestPanics_ARecordStaysInItsLogIfItsDeadLetterPanicsToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mended atomic.Bool
		w := panicsAt(t, func(c faultbackend.Call) bool {
			return c.Op == faultbackend.Publish && strings.HasSuffix(c.Log, "dead-letters") && !mended.Load()
		})
		defer w.Stop()
		w.Step("http://s0", panicsFor(Accept))
		w.Apply(Sequence(1, channel.Always, nil)...)
		w.Publish("c0", NewEvent("bad"))
		time.Sleep(1500 * time.Millisecond)
		if n := w.Lag("c0", "u0"); n != 1 {
			t.Errorf("%d records are in the log, want 1", n)
		}
		mended.Store(true)
		time.Sleep(time.Minute)
		w.WantLetters("internal error")
	})
}

func TestPanics_RepeatedPanicsPauseTheirStepAndNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const events = 1000
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", panicsFor(Accept))
		c := Sequence(2, channel.Always, nil)
		w.Apply(c...)
		for i := range events {
			w.Publish("c0", NewEvent(fmt.Sprint("bad", i)))
		}
		time.Sleep(time.Hour)
		letters := len(w.AllLetters())
		if first, second := w.Lag("c0", "u0"), w.Lag("c1", "u1"); letters == 0 || letters >= 10 || first != 0 || second != int64(events-letters) {
			t.Errorf("%d dead letters, %d events before the first step, %d before the second", letters, first, second)
		}
		if state, _ := w.Dispatcher.State("u1"); !errors.Is(state.Err, panics.ErrInternal) {
			t.Errorf("the step's state says %v", state.Err)
		}
		w.Step("http://s1", Accept)
		w.Apply(c...)
		time.Sleep(time.Minute)
		if n := w.Lag("c1", "u1"); n == 0 {
			t.Error("another table has resumed the step")
		}
		w.Apply(Pausing(c, "u1")...)
		w.Apply(c...)
		time.Sleep(time.Minute)
		if n := w.Lag("c1", "u1"); n != 0 {
			t.Errorf("%d events are left after a pause and a resume", n)
		}
	})
}

func TestPanics_ARecordThatAlwaysPanicsEndsInAPauseAmongManyGoodOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := panicsAt(t, func(c faultbackend.Call) bool {
			return c.Op == faultbackend.Publish && strings.HasSuffix(c.Log, "dead-letters")
		})
		defer w.Stop()
		w.Step("http://s0", panicsFor(After(time.Millisecond, Accept)))
		w.Apply(Sequence(1, channel.Always, nil)...)
		w.Publish("c0", NewEvent("bad"))
		for range 2000 {
			w.Publish("c0", NewEvent("good"))
			time.Sleep(10 * time.Millisecond)
		}
		if state, _ := w.Dispatcher.State("u0"); !errors.Is(state.Err, panics.ErrInternal) {
			t.Errorf("after %d calls the step's state says %v", len(w.Called("http://s0")), state.Err)
		}
	})
}

func TestPanics_RarePanicsDoNotAddUpToAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", panicsFor(Accept))
		w.Apply(Sequence(1, channel.Always, nil)...)
		for i := range 600 {
			w.Publish("c0", NewEvent(map[bool]string{true: "bad", false: "good"}[i%20 == 0]))
			time.Sleep(time.Second)
		}
		if letters, left := len(w.AllLetters()), w.Lag("c0", "u0"); letters != 30 || left != 0 {
			t.Errorf("%d dead letters of 30, and %d events are left", letters, left)
		}
	})
}

func TestPanics_AJoinStartsAfreshAfterAPanicAndLosesNoPart(t *testing.T) {
	for _, op := range []faultbackend.Op{faultbackend.Publish, faultbackend.Subscribe, faultbackend.Receive, faultbackend.Ack} {
		for nth := range int64(4) {
			Bubble(t, fmt.Sprint(op, " ", nth), func(t *testing.T) {
				var calls atomic.Int64
				w := panicsAt(t, func(c faultbackend.Call) bool {
					return c.Op == op && strings.Contains(c.Log, "/join-") && calls.Add(1) == nth+1
				})
				defer w.Stop()
				w.Step("http://b0", AnswerAs("b0"))
				w.Step("http://b1", After(5*time.Second, AnswerAs("b1")))
				w.Step("http://reply", Accept)
				w.Apply(Joining(2, &join.Spec{Within: 10 * time.Minute})...)
				for i := range 3 {
					w.Publish("p", NewEvent(fmt.Sprint(i)))
					time.Sleep(time.Minute)
				}
				time.Sleep(20 * time.Minute)
				joined := map[string]bool{}
				for _, c := range w.Called("http://reply") {
					joined[Summary(t, c.Event)] = true
				}
				if w.WantLetters(); len(joined) != 3 || !joined["0 b0:0 b1:0"] || !joined["1 b0:1 b1:1"] || !joined["2 b0:2 b1:2"] {
					t.Errorf("the reply has got %v", joined)
				}
			})
		}
	}
}
