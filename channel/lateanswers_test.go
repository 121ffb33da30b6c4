package channel_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// lateWorld has a Sequence of three steps, of which the second answers within half an hour.
func lateWorld(t *testing.T, edit ...func([]*channel.Channel)) (*payloadWorld, []*channel.Channel) {
	w := newPayloadWorld(t)
	w.step("http://s0", passOn(0))
	w.step("http://s1", accept)
	w.step("http://s2", anew("end"))
	c := asSequence("flow", sequence(3, channel.Always, func(_ int, s *channel.Subscription) { s.Policy.Retry = 3 }))
	c[1].Subscriptions[0].AnswersWithin = 30 * time.Minute
	for _, e := range edit {
		e(c)
	}
	w.apply(c...)
	return w, c
}

// links returns the links that a step has got so far.
func (w *payloadWorld) links(url string) (all []string) {
	w.sleep(time.Minute)
	for _, c := range w.called(url) {
		all = append(all, c.event.Get(channel.LinkAttribute))
	}
	return all
}

func (w *payloadWorld) open(link string) *channel.Link {
	w.world.t.Helper()
	l, err := w.d.OpenLink(w.world.t.Context(), strings.TrimPrefix(link, linkBase))
	if err != nil {
		w.world.t.Fatal(err)
	}
	return l
}

// answer posts to a link, whatever its state is: another dispatcher may not know that yet.
func (w *payloadWorld) answer(link string, e *event.Event) {
	w.world.t.Helper()
	if err := w.d.Answer(w.world.t.Context(), w.open(link), e); err != nil {
		w.world.t.Error(err)
	}
}

// wantAt checks the events that a step has got so far, by their ids and attributes.
func (w *payloadWorld) wantAt(url string, want ...string) {
	w.world.t.Helper()
	w.sleep(time.Minute)
	var got []string
	for _, c := range w.called(url) {
		got = append(got, fmt.Sprint(c.event.ID, c.event.Attributes))
	}
	if !slices.Equal(got, want) {
		w.world.t.Fatalf("%s has got %q, want %q", url, got, want)
	}
}

func TestALateAnswerGoesOnOnceWithTheContextOfItsEvent(t *testing.T) {
	for name, ordered := range map[string]bool{"Unordered": false, "PerKey": true} {
		bubble(t, name, func(t *testing.T) {
			w, _ := lateWorld(t, func(c []*channel.Channel) { carrying("partitionkey", c)[1].Ordered = ordered })
			defer w.stop()
			attempts := 0
			w.step("http://s1", func(r *egress.Request) egress.Result {
				if attempts++; attempts < 3 {
					return status(500, "")(r)
				}
				return accept(r)
			})
			answer := w.ask(ev("1").With(event.Attribute{Name: "partitionkey", Value: "7"}))
			links := w.links("http://s1")
			if len(links) != 3 || len(slices.Compact(slices.Clone(links))) != 1 {
				t.Fatalf("want three attempts with one link, got %q", links)
			}
			w.sleep(20 * time.Minute)
			w.wantAt("http://s2")
			late := ev("late").With(event.Attribute{Name: channel.LinkAttribute, Value: links[0]})
			w.answer(links[0], late)
			w.answer(links[0], late)
			w.wantAt("http://s2", "late[{partitionkey 7}]")
			if got := answer(); got != "end" || w.open(links[0]).State != channel.LinkAnswered {
				t.Errorf("the caller has %q, and the link is %q", got, w.open(links[0]).State)
			}
			w.sleep(15 * time.Minute) // the join has forgotten the first answer
			w.answer(links[0], ev("again"))
			w.sleep(61 * time.Minute)
			w.wantAt("http://s2", "late[{partitionkey 7}]")
			w.wantLetters()
		})
	}
}

func TestAnAnswerThatComesBeforeThe202IsNotMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := lateWorld(t)
		defer w.stop()
		w.world.step("http://s1", func(r *egress.Request) egress.Result {
			w.answer(r.Event.Get(channel.LinkAttribute), ev("early "+r.Event.ID))
			time.Sleep(20 * time.Second)
			return accept(r)
		})
		w.publish("c0", ev("1"))
		w.wantAt("http://s2", "early 1[]")
	})
}

func TestAChoiceLetsTheEventGoOnAndItsSenderCannotMakeIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := lateWorld(t)
		defer w.stop()
		for i, choice := range []string{"refused", ""} {
			// The same event twice is two events, with a link each.
			w.publish("c0", ev("1").With(event.Attribute{Name: channel.ChoiceAttribute, Value: "approved"}))
			link := w.links("http://s1")[i]
			w.answer(link, w.open(link).Choice(choice))
		}
		w.wantAt("http://s2", "1[{answer refused}]", "1[]")
	})
}

func TestAnEventWithoutItsAnswerIsADeadLetterAndIsRedrivenWithANewLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := lateWorld(t)
		defer w.stop()
		w.step("http://s1", func(*egress.Request) egress.Result { return egress.Result{Status: 202, Fields: []string{"10m"}} })
		answer := w.ask(ev("1"))
		w.sleep(8 * time.Minute)
		w.wantLetters()
		w.sleep(3 * time.Minute)
		w.wantLetters("no answer within 10m0s")
		if got, l := answer(), w.open(w.links("http://s1")[0]); got != "s1 no answer within 10 min" || l.State != channel.LinkOver {
			t.Errorf("the caller has %q, and the link is %q", got, l.State)
		}
		w.redrive(channel.LetterChoice{}, 0)
		links := w.links("http://s1")
		w.answer(links[0], ev("too late"))
		w.wantAt("http://s2")
		w.answer(links[1], ev("in time"))
		w.wantAt("http://s2", "in time[]")
	})
}

func TestAWaitForALateAnswerIsEndedByHand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := lateWorld(t)
		defer w.stop()
		w.publish("c0", ev("released"))
		w.publish("c0", ev("dropped"))
		w.sleep(time.Minute)
		joins := w.d.Joins(func(*channel.Channel, *channel.Subscription) bool { return true })
		if len(joins) != 1 || joins[0].Keys != 2 {
			t.Fatalf("want one step with two waits, got %+v", joins)
		}
		for _, why := range []join.Reason{join.Released, join.Dropped} {
			if n, err := joins[0].End(t.Context(), channel.WaitChoice{ID: why.String()}, why); n != 1 || err != nil {
				t.Errorf("%d waits are %s: %v", n, why, err)
			}
		}
		w.sleep(61 * time.Minute)
		w.wantAt("http://s2", "released[]")
		w.wantLetters()
		for _, link := range w.links("http://s1") {
			if state := w.open(link).State; state != channel.LinkOver {
				t.Errorf("a link is %q", state)
			}
		}
	})
}

func TestTheLinkOfAStepThatHasFailedForGoodIsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := lateWorld(t)
		defer w.stop()
		w.step("http://s1", status(400, "no"))
		w.publish("c0", ev("1"))
		if state := w.open(w.links("http://s1")[0]).State; state != channel.LinkOver {
			t.Errorf("the link is %q", state)
		}
	})
}

func TestAnswersThatCameInTimeCountHoweverLongTheyWaitInTheInbox(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const events = 3 * channel.DefaultWindow
		w, _ := lateWorld(t)
		defer w.stop()
		w.world.step("http://s2", after(2*time.Minute, accept))
		for i := range events {
			w.publish("c0", ev(fmt.Sprint(i)))
		}
		links := w.links("http://s1")
		w.sleep(28 * time.Minute)
		for _, link := range links {
			w.answer(link, ev("late"))
		}
		w.sleep(time.Hour)
		if n := len(w.called("http://s2")); n != events {
			t.Errorf("%d of %d answers have gone on", n, events)
		}
	})
}

func TestAReplayedEventGetsANewLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := lateWorld(t, func(c []*channel.Channel) {
			c[1].Retain, c[1].Subscriptions[0].Policy.Delay = 24*time.Hour, 10*time.Second
		})
		defer w.stop()
		w.step("http://s1", func(r *egress.Request) egress.Result {
			w.world.step("http://s1", accept)
			return status(500, "")(r)
		})
		w.publish("c1", ev("1"))
		first := w.links("http://s1")[0]
		w.answer(first, ev("late"))
		w.sleep(time.Minute)
		w.replay(channel.ReplayChoice{}, nil, 0)
		if links := w.links("http://s1"); len(links) != 3 || links[2] == first {
			t.Errorf("want two attempts with one link and a replay with another, got %q", links)
		}
	})
}

// The empty inbox of a paused step does not move with the journal.
func TestAWaitEndsAfterItsLogsHaveMovedDuringAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
		defer all.Close(t.Context())
		table := sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.AnswersWithin = time.Hour })
		m := &movingDispatchers{T: t, swaps: []*swapbackend.Backend{all}, table: table}
		m.must(errors.Join(all.Add("a", membackend.New(membackend.Options{})), all.Add("b", membackend.New(membackend.Options{}))))
		w := newPayloadWorld(t, func(c *channel.Config) { c.Backend = all })
		defer w.stop()
		w.backend = all
		w.step("http://s0", accept)
		w.apply(table...)
		w.publish("c0", ev("1"))
		w.sleep(time.Minute)
		w.apply(pausing(table, table[0].Subscriptions[0].UID)...)
		w.sleep(time.Minute)
		m.move("b")
		w.sleep(time.Minute)
		w.apply(table...)
		w.sleep(2 * time.Hour)
		w.wantLetters("no answer within 1h0m0s")
	})
}

func TestALateAnswerGoesOnBehindItsStepAfterAnEdit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := lateWorld(t)
		defer w.stop()
		w.publish("c0", ev("1"))
		link := w.links("http://s1")[0]
		longer := asSequence("flow", sequence(4, channel.Always, func(i int, s *channel.Subscription) {
			s.Subscriber.URL = []string{"http://new", "http://s0", "http://s1", "http://s2"}[i]
		}))
		longer[2].Subscriptions[0].AnswersWithin = 30 * time.Minute
		w.apply(longer...)
		w.answer(link, ev("late"))
		w.wantAt("http://s2", "late[]")
		if n := len(w.called("http://s1")); n != 1 {
			t.Errorf("the step that has answered was called %d times", n)
		}

		w.apply(longer[0])
		if _, err := w.d.OpenLink(t.Context(), strings.TrimPrefix(link, linkBase)); !errors.Is(err, channel.ErrLinkAnswered) {
			t.Errorf("the answered link of a step that is gone: %v", err)
		}
	})
}

func TestTheBranchesOfAJoinMayAnswerLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		c := joining(3, &join.Spec{Within: time.Hour})
		for i, branch := range c[1:] {
			branch.Subscriptions[0].AnswersWithin = 10 * time.Minute
			w.step(fmt.Sprint("http://b", i), accept)
		}
		w.step("http://reply", accept)
		w.apply(c...)
		w.publish("p", ev("1"))
		w.answer(w.links("http://b0")[0], ev("first"))
		w.answer(w.links("http://b2")[0], ev("third"))
		w.wantJoined(time.Minute)
		w.wantJoined(10*time.Minute, "1 first b1=failed third")
	})
}
