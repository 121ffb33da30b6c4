package channel_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// anew is a step whose answer has nothing of the event that it got, and the attributes given.
func anew(id string, attributes ...event.Attribute) func(*egress.Request) egress.Result {
	return reply(func(*event.Event) *event.Event { return ev(id).With(attributes...) })
}

// asSequence returns the channels of sequence as those of a Sequence with a name.
func asSequence(name string, channels []*channel.Channel) []*channel.Channel {
	for i, c := range channels {
		c.Subscriptions[0].Part = channel.Part{Flow: name, Number: i}
	}
	return channels
}

func carrying(names string, channels []*channel.Channel) []*channel.Channel {
	for _, c := range channels {
		c.Carry = names
	}
	return channels
}

// ask posts e to ns/c0 for a caller with a token of its own, and returns what finds its answer.
func (w *payloadWorld) ask(e *event.Event) (answer func() string) {
	w.world.t.Helper()
	caller := callers.Of("ns", e.ID)
	caller.Named = true
	w.publish("c0", flow.Context{Caller: caller}.On(e))
	return func() string {
		w.sleep(time.Minute)
		call := w.d.Calls().Resume(caller)
		defer call.Close()
		switch a, err := call.Look(w.world.t.Context()); {
		case err != nil:
			return err.Error()
		case a.Failure != nil:
			return a.Failure.Step + " " + a.Failure.Reason
		case a.Event == nil:
			return "none"
		default:
			return a.Event.ID
		}
	}
}

func TestCarriedAttributesReachEveryStepAndAStepsOwnWins(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := newWorld(t)
			defer w.stop()
			w.step("http://s0", anew("a"))
			w.step("http://s1", anew("b", event.Attribute{Name: "tenant", Value: "new"}))
			w.step("http://s2", anew("c"))
			w.step("http://s3", accept)
			w.apply(carrying("subject,tenant,missing", sequence(4, mode, nil))...)
			w.publish("c0", ev("1").With(event.Attribute{Name: "subject", Value: "s"}, event.Attribute{Name: "tenant", Value: "old"}, event.Attribute{Name: "other", Value: "x"}))
			synctest.Wait()
			for url, want := range map[string]string{"http://s1": "[{subject s} {tenant old}]", "http://s3": "[{subject s} {tenant new}]"} {
				if calls := w.called(url); len(calls) != 1 || fmt.Sprint(calls[0].event.Attributes) != want {
					t.Errorf("%s got %+v, want %s", url, calls, want)
				}
			}
		})
	}
}

// The payload outlives its record, and several times its own time to live.
func TestTheLinkToTheOriginIsValidAfterARedriveAndInAReplay(t *testing.T) {
	if raceEnabled || testing.Short() {
		t.Skip(daysOfTicks)
	}
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		refuses, reads := true, 0
		w.step("http://s0", passOn(0)) // which copies the link
		w.step("http://s1", anew("small"))
		w.step("http://s2", func(r *egress.Request) egress.Result {
			if refuses {
				return status(400, "no")(r)
			}
			claim, _, err := w.room.ParseLink(strings.TrimPrefix(r.Event.Get(flow.OriginAttribute), linkBase))
			if err != nil || claim.Size != 10*threshold || !strings.Contains(fmt.Sprint(w.objects()), claim.Object) || r.Event.Get("order") != "7" {
				t.Errorf("got %v, with a link to %+v, %v; the store has %v", r.Event.Attributes, claim, err, w.objects())
			}
			reads++
			return accept(r)
		})
		c := carrying("order,data", asSequence("flow", sequence(3, channel.Never, nil)))
		c[2].Retain = 3 * payloadTTL
		w.apply(c...)
		w.publish("c0", w.large("1", randomBytes(1, 10*threshold)).With(event.Attribute{Name: "order", Value: "7"}))
		w.sleep(3 * payloadTTL)
		w.sweep(c...)
		if letters := w.letters(channel.DeadLetterQuery{Channel: "ns/c2", Limit: 1}); len(letters) != 1 || strings.Contains(fmt.Sprint(letters), linkBase) {
			t.Fatalf("want one dead letter without a link, got %+v", letters)
		}
		w.serial.Lock()
		refuses = false
		w.serial.Unlock()
		w.redrive(channel.LetterChoice{}, 0)
		w.sleep(2 * payloadTTL)
		w.sweep(c...)
		w.replay(channel.ReplayChoice{}, nil, 0)
		w.sleep(10 * payloadTTL)
		w.sweep(c...)
		if reads != 2 {
			t.Errorf("the step got the event %d times, want 2", reads)
		}
		w.wantObjects(0, "when nothing refers to the origin")
	})
}

func TestASendersOwnLinkToAnOriginReachesNoStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://s0", accept)
		w.apply(carrying("data", sequence(1, channel.Always, nil))...)
		w.publish("c0", ev("1").With(event.Attribute{Name: flow.OriginAttribute, Value: "http://elsewhere"}))
		synctest.Wait()
		if calls := w.called("http://s0"); len(calls) != 1 || len(calls[0].event.Attributes) > 0 {
			t.Errorf("the step got %+v", calls)
		}
	})
}

func TestTheAnswerIsThatOfTheLastStepOfTheSequenceThatWasCalled(t *testing.T) {
	for name, tt := range map[string]struct {
		edit func(c []*channel.Channel)
		want string
	}{
		"its reply is another Sequence": {func(c []*channel.Channel) { asSequence("first", c[:2]); asSequence("second", c[2:]) }, "s1"},
		"channels that are chained":     {func([]*channel.Channel) {}, "s3"},
		"its last step is a Sequence": {func(c []*channel.Channel) {
			asSequence("outer", c[:2])
			asSequence("inner", c[2:])
			c[1].Subscriptions[0].Subscriber = nil
		}, "s3"},
	} {
		for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always, channel.Colocated} {
			bubble(t, fmt.Sprint(name, " ", mode), func(t *testing.T) {
				inPod := &pods{hold: map[string][]string{"pod": {"u0", "u1", "u2", "u3"}}}
				w := newPayloadWorld(t, func(c *channel.Config) { c.Pods = inPod })
				inPod.w = w.world
				defer w.stop()
				for i := range 4 {
					w.step(fmt.Sprint("http://s", i), anew(fmt.Sprint("s", i)))
				}
				c := sequence(4, mode, nil)
				tt.edit(c)
				w.apply(c...)
				if got := w.ask(ev("1"))(); got != tt.want || len(w.called("http://s3")) != 1 {
					t.Errorf("the answer is %q, want %q; the last step of all was called %d times", got, tt.want, len(w.called("http://s3")))
				}
			})
		}
	}
}

func TestARedriveReplacesAFailureAndNothingReplacesAnAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://s0", status(http.StatusBadRequest, "no"))
		w.step("http://reply", status(http.StatusBadRequest, "no"))
		c := sequence(1, channel.Always, func(_ int, s *channel.Subscription) {
			s.Reply = &channel.Destination{Target: egress.Target{URL: "http://reply"}}
		})
		c[0].Retain = time.Hour
		w.apply(c...)
		answer := w.ask(ev("1"))
		want := func(when, want string) {
			t.Helper()
			if got := answer(); got != want {
				t.Errorf("%s the answer is %q, want %q", when, got, want)
			}
		}
		want("at first", "s0 answered 400")
		w.step("http://s0", anew("good"))
		w.redrive(channel.LetterChoice{}, 0)
		want("after a redrive, whose reply fails,", "good")
		w.step("http://s0", status(http.StatusBadRequest, "no"))
		w.ask(ev("1"))
		want("after a duplicate has failed", "good")

		w.step("http://s0", anew("second"))
		w.step("http://reply", accept)
		answer = w.ask(ev("2"))
		want("for another event", "second")
		w.step("http://s0", anew("replayed"))
		w.replay(channel.ReplayChoice{}, nil, 0)
		want("after a replay", "second")
	})
}

func TestTheFlowOfADeadLetterSinkDoesNotAnswerTheCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://s0", status(http.StatusBadRequest, "no"))
		w.step("http://s1", anew("of the sink"))
		c := sequence(2, channel.Always, nil)
		c[0].Subscriptions[0].Reply, c[0].Subscriptions[0].DeadLetter = nil, &channel.Destination{Channel: "ns/c1"}
		w.apply(c...)
		if got := w.ask(ev("1"))(); got != "s0 answered 400" || len(w.called("http://s1")) != 1 {
			t.Errorf("the answer is %q, and the sink got %d events", got, len(w.called("http://s1")))
		}
	})
}

// Where an EventPolicy has to be asked, an answer reaches the next channel by a request.
func TestTheContextFollowsAnAnswerThroughTheDoorOfTheNextChannel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://s0", anew("s0"))
		w.step("http://s1", anew("s1"))
		w.world.step("http://c1", func(r *egress.Request) egress.Result {
			if len(r.Extra) != 1 || r.Extra[0].Name != flow.ContextHeader {
				t.Errorf("the request has the headers %v", r.Extra)
				return accept(r)
			}
			if _, err := w.d.Continue(&channel.Channel{Namespace: "ns"}, ev("another"), r.Extra[0].Value); err == nil {
				t.Error("the header was taken for another event")
			}
			if _, err := w.d.Continue(&channel.Channel{Namespace: "other"}, r.Event, r.Extra[0].Value); err == nil {
				t.Error("the header was taken in another namespace")
			}
			e, err := w.d.Continue(&channel.Channel{Namespace: "ns"}, flow.Context{}.On(r.Event), r.Extra[0].Value)
			if err != nil {
				t.Error(err)
			}
			w.publish("c1", e)
			return accept(r)
		})
		w.step("http://reply", func(r *egress.Request) egress.Result {
			if len(r.Extra) > 0 {
				t.Errorf("the reply of the flow got the headers %v", r.Extra)
			}
			return accept(r)
		})
		c := asSequence("flow", sequence(2, channel.Always, func(i int, s *channel.Subscription) {
			s.Reply = &channel.Destination{Target: egress.Target{URL: []string{"http://c1", "http://reply"}[i]}}
		}))
		w.apply(c...)
		if got := w.ask(ev("1"))(); got != "s1" {
			t.Errorf("the answer is %q, want that of the last step", got)
		}
	})
}
