package channel_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// panicsFor is a step that panics with the events whose ids begin with "bad", and else is f.
func panicsFor(f func(*egress.Request) egress.Result) func(*egress.Request) egress.Result {
	return func(r *egress.Request) egress.Result {
		if strings.HasPrefix(r.Event.ID, "bad") {
			panic(panics.Injected{})
		}
		return f(r)
	}
}

// panicsAt returns a world whose backend panics in the calls that match.
func panicsAt(t *testing.T, match func(faultbackend.Call) bool) *world {
	return newWorld(t, func(c *channel.Config) {
		c.Backend = faultbackend.New(c.Backend, func(call faultbackend.Call) faultbackend.Fault {
			if match(call) {
				panic(panics.Injected{})
			}
			return faultbackend.Fault{}
		})
	})
}

func TestAPanicMakesADeadLetterOfItsEventAlone(t *testing.T) {
	for name, ordered := range map[string]bool{"Unordered": false, "PerKey": true} {
		bubble(t, name, func(t *testing.T) {
			memory := budget.New(1 << 20)
			w := newPayloadWorld(t, func(c *channel.Config) { c.Window, c.Budget = 1, memory })
			defer w.stop()
			w.step("http://s0", passOn(0))
			w.step("http://s1", panicsFor(anew("end")))
			c := asSequence("flow", sequence(2, channel.Always, nil))
			c[1].Ordered = ordered
			w.apply(c...)
			bad, good := w.ask(keyed("bad", "k")), w.ask(keyed("good", "k"))
			if got := bad() + "; " + good(); got != "s1 internal error; end" {
				t.Errorf("the callers have %q", got)
			}
			if l := w.allLetters(); len(l) != 1 || l[0].Subscription != "ns/seq-1" || l[0].Reason != "internal error" || l[0].Cause != "internal-error" {
				t.Errorf("the dead letters are %+v", l)
			}
			if epoch := w.apply(c...); memory.Used() != 0 || w.d.Observed() != epoch {
				t.Errorf("%d bytes of the budget are still used, and table %d of %d", memory.Used(), w.d.Observed(), epoch)
			}
		})
	}
}

func TestAPanicForOneTriggerLeavesTheOthersAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://one", panicsFor(accept))
		w.step("http://two", accept)
		w.apply(broker(t, channel.Always, [2]string{"one", "t"}, [2]string{"two", "t"})...)
		w.publish("b", ev("bad"))
		time.Sleep(time.Minute)
		w.wantLetters("internal error")
		if n := len(w.called("http://two")); n != 1 {
			t.Errorf("the other Trigger got the event %d times", n)
		}
	})
}

func TestARecordStaysInItsLogIfItsDeadLetterPanicsToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mended atomic.Bool
		w := panicsAt(t, func(c faultbackend.Call) bool {
			return c.Op == faultbackend.Publish && strings.HasSuffix(c.Log, "dead-letters") && !mended.Load()
		})
		defer w.stop()
		w.step("http://s0", panicsFor(accept))
		w.apply(sequence(1, channel.Always, nil)...)
		w.publish("c0", ev("bad"))
		time.Sleep(1500 * time.Millisecond)
		if n := w.lag("c0", "u0"); n != 1 {
			t.Errorf("%d records are in the log, want 1", n)
		}
		mended.Store(true)
		time.Sleep(time.Minute)
		w.wantLetters("internal error")
	})
}

func TestRepeatedPanicsPauseTheirStepAndNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const events = 1000
		w := newWorld(t)
		defer w.stop()
		w.step("http://s0", passOn(0))
		w.step("http://s1", panicsFor(accept))
		c := sequence(2, channel.Always, nil)
		w.apply(c...)
		for i := range events {
			w.publish("c0", ev(fmt.Sprint("bad", i)))
		}
		time.Sleep(time.Hour)
		letters := len(w.allLetters())
		if first, second := w.lag("c0", "u0"), w.lag("c1", "u1"); letters == 0 || letters >= 10 || first != 0 || second != int64(events-letters) {
			t.Errorf("%d dead letters, %d events before the first step, %d before the second", letters, first, second)
		}
		if state, _ := w.d.State("u1"); !errors.Is(state.Err, panics.ErrInternal) {
			t.Errorf("the step's state says %v", state.Err)
		}
		w.step("http://s1", accept)
		w.apply(c...)
		time.Sleep(time.Minute)
		if n := w.lag("c1", "u1"); n == 0 {
			t.Error("another table has resumed the step")
		}
		w.apply(pausing(c, "u1")...)
		w.apply(c...)
		time.Sleep(time.Minute)
		if n := w.lag("c1", "u1"); n != 0 {
			t.Errorf("%d events are left after a pause and a resume", n)
		}
	})
}

func TestARecordThatAlwaysPanicsEndsInAPauseAmongManyGoodOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := panicsAt(t, func(c faultbackend.Call) bool {
			return c.Op == faultbackend.Publish && strings.HasSuffix(c.Log, "dead-letters")
		})
		defer w.stop()
		w.step("http://s0", panicsFor(after(time.Millisecond, accept)))
		w.apply(sequence(1, channel.Always, nil)...)
		w.publish("c0", ev("bad"))
		for range 2000 {
			w.publish("c0", ev("good"))
			time.Sleep(10 * time.Millisecond)
		}
		if state, _ := w.d.State("u0"); !errors.Is(state.Err, panics.ErrInternal) {
			t.Errorf("after %d calls the step's state says %v", len(w.called("http://s0")), state.Err)
		}
	})
}

func TestRarePanicsDoNotAddUpToAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://s0", panicsFor(accept))
		w.apply(sequence(1, channel.Always, nil)...)
		for i := range 600 {
			w.publish("c0", ev(map[bool]string{true: "bad", false: "good"}[i%20 == 0]))
			time.Sleep(time.Second)
		}
		if letters, left := len(w.allLetters()), w.lag("c0", "u0"); letters != 30 || left != 0 {
			t.Errorf("%d dead letters of 30, and %d events are left", letters, left)
		}
	})
}

func TestAJoinStartsAfreshAfterAPanicAndLosesNoPart(t *testing.T) {
	for _, op := range []faultbackend.Op{faultbackend.Publish, faultbackend.Subscribe, faultbackend.Receive, faultbackend.Ack} {
		for nth := range int64(4) {
			bubble(t, fmt.Sprint(op, " ", nth), func(t *testing.T) {
				var calls atomic.Int64
				w := panicsAt(t, func(c faultbackend.Call) bool {
					return c.Op == op && strings.Contains(c.Log, "/join-") && calls.Add(1) == nth+1
				})
				defer w.stop()
				w.step("http://b0", answerAs("b0"))
				w.step("http://b1", after(5*time.Second, answerAs("b1")))
				w.step("http://reply", accept)
				w.apply(joining(2, &join.Spec{Within: time.Hour})...)
				for i := range 3 {
					w.publish("p", ev(fmt.Sprint(i)))
					time.Sleep(time.Minute)
				}
				time.Sleep(2 * time.Hour)
				joined := map[string]bool{}
				for _, c := range w.called("http://reply") {
					joined[inShort(t, c.event)] = true
				}
				if w.wantLetters(); len(joined) != 3 || !joined["0 b0:0 b1:0"] || !joined["1 b0:1 b1:1"] || !joined["2 b0:2 b1:2"] {
					t.Errorf("the reply has got %v", joined)
				}
			})
		}
	}
}

// Panics come in the sender, the pods, the observer and the backend, on top of all other faults.
func TestPanicsCostOnlyTheirOwnEventsInAnySimulatedHistory(t *testing.T) {
	before := panics.Count()
	t.Cleanup(func() {
		if panics.Count() == before {
			t.Error("nothing has panicked")
		}
	})
	simulate(t, payloadSeeds(), func(t *testing.T, seed uint64) {
		s := newSimulation(t, seed)
		b := &buggy{s: s, r: rand.New(rand.NewPCG(seed, 11))}
		s.weather = storm
		s.between = func(inner backend.Backend) backend.Backend { return faultbackend.New(inner, b.plan) }
		var budgets []*budget.Budget
		s.adjust = func(c *channel.Config) {
			c.Sender, c.Observer, c.Pods, c.Budget = b, b, b, budget.New(channel.DefaultBudget)
			budgets = append(budgets, c.Budget)
		}
		s.run()
		for _, memory := range budgets {
			if memory.Used() != 0 {
				t.Errorf("seed %d: a process has ended with %d bytes of its budget in use", seed, memory.Used())
			}
		}
	})
}

// buggy is the surroundings of the engine, with a panic here and there.
type buggy struct {
	s *simulation
	r *rand.Rand
	// hit has the ids of the events that have met a panic, and the other places of panics.
	hit sync.Map
}

func (b *buggy) maybe(about string) {
	if b.s.flip(b.r, 2) {
		b.hit.Store(about, true)
		panic(panics.Injected{})
	}
}

func (b *buggy) plan(c faultbackend.Call) faultbackend.Fault {
	switch {
	// A plan does not see whose event is written, so only half of the histories have that. The test itself writes to c0.
	case c.Op == faultbackend.Publish && c.Log != "ns/c0" && b.s.seed%2 == 0:
		b.maybe("a write")
	case c.Op == faultbackend.Ack, c.Op == faultbackend.Subscribe, c.Op == faultbackend.Receive:
		b.maybe("a read")
	}
	return faultbackend.Fault{}
}

func (b *buggy) Send(ctx context.Context, r *egress.Request, f egress.Format, timeout time.Duration) egress.Result {
	b.maybe(r.Event.ID)
	return b.s.Send(ctx, r, f, timeout)
}

func (b *buggy) Run(ctx context.Context, r *channel.PodRun) channel.PodResult {
	b.maybe(r.Event.ID)
	return b.s.pods.Run(ctx, r)
}

func (b *buggy) Hop(h *channel.Hop) {
	b.maybe(h.Event.ID)
}

func (b *buggy) End(e *channel.End) {
	if e.Cause == "internal-error" && !b.wasHit(e.Event) {
		b.s.t.Errorf("seed %d: event %s is a dead letter for the panic of another", b.s.seed, e.Event.ID)
	}
	b.maybe("an end")
}

func (b *buggy) wasHit(e *event.Event) bool {
	_, hit := b.hit.Load(e.ID)
	_, written := b.hit.Load("a write")
	return hit || written
}
