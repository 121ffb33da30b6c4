package channel_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/channel/join"
)

func TestTheLinkOfAStepThatHasAnsweredAtOnceIsOver(t *testing.T) {
	for name, step := range map[string]func(*egress.Request) egress.Result{"with an event": anew("now"), "without": reply(func(*event.Event) *event.Event { return nil })} {
		bubble(t, name, func(t *testing.T) {
			w, _ := lateWorld(t)
			defer w.stop()
			w.step("http://s1", step)
			w.publish("c0", ev("1"))
			if state := w.open(w.links("http://s1")[0]).State; state != channel.LinkOver {
				t.Errorf("the link is %q", state)
			}
		})
	}
}

func TestAStepsErrorDoesNotGiveItsLinkAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := lateWorld(t)
		defer w.stop()
		w.step("http://s1", func(r *egress.Request) egress.Result {
			return status(400, "cannot mail "+r.Event.Get(channel.LinkAttribute))(r)
		})
		w.publish("c0", ev("1"))
		w.sleep(time.Minute)
		if l := w.allLetters(); len(l) != 1 || l[0].Answer != "cannot mail "+linkBase+channel.LateAnswerPath+"xxxxx" {
			t.Errorf("the dead letters are %+v", l)
		}
	})
}

func (w *payloadWorld) endWaits(why join.Reason) {
	w.sleep(time.Minute)
	for _, j := range w.d.Joins(everyStep) {
		if _, err := j.End(w.world.t.Context(), channel.WaitChoice{}, why); err != nil {
			w.world.t.Fatal(err)
		}
	}
}

func TestTheCallerOfADroppedWaitHearsOfIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := lateWorld(t)
		defer w.stop()
		answer := w.ask(ev("1"))
		w.endWaits(join.Dropped)
		if got := answer(); got != "s1 dropped by hand while it waited" {
			t.Errorf("the caller has %q", got)
		}
		w.wantLetters()
	})
}

func TestASenderCannotHaveItsOwnChoiceCarriedPastAnApproval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := lateWorld(t, func(c []*channel.Channel) { carrying(channel.ChoiceAttribute, c) })
		defer w.stop()
		w.publish("c0", ev("1").With(event.Attribute{Name: channel.ChoiceAttribute, Value: "approved"}))
		w.endWaits(join.Released)
		w.wantAt("http://s2", "1[]")
	})
}

// A small order needs no person, so the step answers at once. A choice that an earlier approval has made is still carried.
func TestAStepThatAnswersAtOnceCarriesNoChoiceOfTheSender(t *testing.T) {
	for name, want := range map[string]string{"the first approval": "at once[]", "the second approval": "at once[{answer refused}]"} {
		bubble(t, name, func(t *testing.T) {
			second := name == "the second approval"
			w, _ := lateWorld(t, func(c []*channel.Channel) {
				if carrying(channel.ChoiceAttribute, c); second {
					c[0].Subscriptions[0].AnswersWithin = time.Hour
				}
			})
			defer w.stop()
			if w.step("http://s1", anew("at once")); second {
				w.step("http://s0", accept)
			}
			w.publish("c0", ev("1").With(event.Attribute{Name: channel.ChoiceAttribute, Value: "approved"}))
			if second {
				link := w.links("http://s0")[0]
				w.answer(link, w.open(link).Choice("refused"))
			}
			w.wantAt("http://s2", want)
		})
	}
}

func TestAClickAtATriggerDoesNotAskForTheSameApprovalAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		c := broker(t, channel.Always, [2]string{"approve", "placed"}, [2]string{"ship", ""})
		c[1].Subscriptions[0].AnswersWithin = time.Hour
		c[2].Trigger.Filter, _ = filter.New(filter.Spec{Attributes: map[string]string{channel.ChoiceAttribute: "approved"}})
		w.step("http://approve", accept)
		w.step("http://ship", reply(func(*event.Event) *event.Event { return typed("another order", "placed") }))
		w.apply(c...)
		w.publish("b", typed("1", "placed"))
		link := w.links("http://approve")[0]
		w.answer(link, w.open(link).Choice("approved"))
		w.wantAt("http://ship", "1[{answer approved}]")
		if calls := w.called("http://approve"); len(calls) != 2 || calls[1].event.ID != "another order" {
			t.Errorf("the step was asked %d times, want once for each order", len(calls))
		}
	})
}

// A process has stored an answer, and dies before it has settled the record. The next one comes when the backend no
// longer knows the answer for a repeat, and its chain is stored at other places.
func TestAnEventThatIsStoredTwiceHasOneLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t, func(c *channel.Config) {
			c.Backend = faultbackend.New(c.Backend, func(c faultbackend.Call) faultbackend.Fault {
				if c.Op == faultbackend.Ack && c.Log == "ns/c0" {
					return faultbackend.Fault{Do: faultbackend.Drop}
				}
				return faultbackend.Fault{}
			})
		})
		defer func() { w.stop() }()
		w.step("http://a", after(2*time.Second, anew("a")))
		w.step("http://b", anew("b"))
		w.step("http://w", accept)
		w.step("http://z", accept)
		table := lettered("abwz")
		table[1].ShortCircuit = channel.Always
		w.apply(table...)
		w.publish("c0", ev("1"))
		w.sleep(time.Minute)
		w.backend.(interface{ Kill() }).Kill()
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		_ = w.d.Close(gone) // its record comes back
		w.sleep(3 * time.Minute)
		w.step("http://a", anew("a again"))
		w.backend = w.world.store.Connect()
		w.start(func(c *channel.Config) { c.Claims = w.claims })
		w.apply(table...)
		links := w.links("http://w")
		if len(links) != 2 || links[0] != links[1] {
			t.Fatalf("want two calls with one link, got %q", links)
		}
		w.answer(links[0], ev("late"))
		w.sleep(time.Hour)
		w.wantAt("http://z", "late[]")
		w.wantLetters()
	})
}

func TestEachWayOfOneEventToAStepHasItsOwnLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://w", accept)
		w.step("http://fails", status(400, "no"))
		front := &channel.Channel{Namespace: "ns", Name: "front"}
		for _, uid := range strings.Fields("passes-1 passes-2 calls-1 calls-2 fails-1 fails-2") {
			s := &channel.Subscription{UID: uid, Namespace: "ns", Name: uid}
			switch to := (&channel.Destination{Channel: "ns/c0"}); uid[0] {
			case 'p':
				s.Reply = to
			case 'c':
				s.Calls = to.Channel
			default:
				s.Subscriber, s.DeadLetter = &egress.Target{URL: "http://fails"}, to
			}
			front.Subscriptions = append(front.Subscriptions, s)
		}
		w.apply(append(lettered("w"), front)...)
		w.publish("front", ev("1"))
		w.publish("front", ev("1"))
		links := map[string]bool{}
		for _, link := range w.links("http://w") {
			links[link] = true
		}
		if len(links) != 12 {
			t.Errorf("two posts on six ways each have %d links", len(links))
		}
	})
}

// The step's answer cannot be stored at first, so that it is called again, with the same link.
func TestALinkOpensAgainIfItsStepIsCalledAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStory(t)
		defer s.stop()
		c := s.withLateStep(time.Hour)
		c[2].ShortCircuit = channel.Never
		s.serve("s1", anew("at once"), accept)
		s.apply(c...)
		s.refuseOnce("ns/c2", backend.ErrNotFound)
		s.publish("c0", ev("1"))
		time.Sleep(50 * time.Millisecond)
		s.apply(c[:1]...) // the answer is lost with its runner, as in a crash
		s.apply(c...)
		if links := s.links("http://s1"); len(links) != 2 || links[0] != links[1] || s.open(links[1]).State != channel.LinkOpen {
			t.Errorf("the links are %q, and the last one is %q", links, s.open(links[len(links)-1]).State)
		}
	})
}

func TestTwoTriggersThatAskForApprovalDoNotAskEachOtherForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		c := broker(t, channel.Always, [2]string{"one", "placed"}, [2]string{"two", "placed"})
		c[1].Subscriptions[0].AnswersWithin, c[2].Subscriptions[0].AnswersWithin = time.Hour, time.Hour
		clicks := func(r *egress.Request) egress.Result {
			link := r.Event.Get(channel.LinkAttribute)
			w.answer(link, w.open(link).Choice("approved"))
			return accept(r)
		}
		w.world.step("http://one", clicks)
		w.world.step("http://two", clicks)
		w.apply(c...)
		w.publish("b", typed("1", "placed"))
		w.sleep(10 * time.Minute)
		if one, two := len(w.called("http://one")), len(w.called("http://two")); one != 2 || two != 2 {
			t.Errorf("they were asked %d and %d times, want each for the order, and for the other's choice", one, two)
		}
	})
}
