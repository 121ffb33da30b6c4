package engine_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestContext_CarriedAttributesReachEveryStepAndAStepsOwnWins(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := NewWorld(t)
			defer w.Stop()
			w.Step("http://s0", FreshReply("a"))
			w.Step("http://s1", FreshReply("b", event.Attribute{Name: "tenant", Value: "new"}))
			w.Step("http://s2", FreshReply("c"))
			w.Step("http://s3", Accept)
			w.Apply(Carrying("subject,tenant,missing", Sequence(4, mode, nil))...)
			w.Publish("c0", NewEvent("1").With(event.Attribute{Name: "subject", Value: "s"}, event.Attribute{Name: "tenant", Value: "old"}, event.Attribute{Name: "other", Value: "x"}))
			synctest.Wait()
			for url, want := range map[string]string{"http://s1": "[{subject s} {tenant old}]", "http://s3": "[{subject s} {tenant new}]"} {
				if calls := w.Called(url); len(calls) != 1 || fmt.Sprint(calls[0].Event.Attributes) != want {
					t.Errorf("%s got %+v, want %s", url, calls, want)
				}
			}
		})
	}
}

// A step's link to the flow's original payload must still work after the first record is acked and the payload's TTL has passed.
func TestContext_TheLinkToTheOriginIsValidAfterARedriveAndInAReplay(t *testing.T) {
	if RaceEnabled || testing.Short() {
		t.Skip(DaysOfTicks)
	}
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		refuses, reads := true, 0
		w.Step("http://s0", PassOn(0)) // this step copies the link into its answer
		w.Step("http://s1", FreshReply("small"))
		w.Step("http://s2", func(r *egress.Request) egress.Result {
			if refuses {
				return Status(400, "no")(r)
			}
			claim, _, err := w.Checkroom.ParseLink(strings.TrimPrefix(r.Event.Get(flow.OriginAttribute), LinkBase))
			if err != nil || claim.Size != 10*Threshold || !strings.Contains(fmt.Sprint(w.Objects()), claim.Object) || r.Event.Get("order") != "7" {
				t.Errorf("got %v, with a link to %+v, %v; the store has %v", r.Event.Attributes, claim, err, w.Objects())
			}
			reads++
			return Accept(r)
		})
		c := Carrying("order,data", AsSequence("flow", Sequence(3, channel.Never, nil)))
		c[2].Retain = 3 * PayloadTTL
		w.Apply(c...)
		w.Publish("c0", w.Large("1", RandomBytes(1, 10*Threshold)).With(event.Attribute{Name: "order", Value: "7"}))
		w.Sleep(3 * PayloadTTL)
		w.Sweep(c...)
		if letters := w.Letters(channel.DeadLetterQuery{Channel: "ns/c2", Limit: 1}); len(letters) != 1 || strings.Contains(fmt.Sprint(letters), LinkBase) {
			t.Fatalf("want one dead letter without a link, got %+v", letters)
		}
		w.Serial.Lock()
		refuses = false
		w.Serial.Unlock()
		w.Redrive(channel.LetterChoice{}, 0)
		w.Sleep(2 * PayloadTTL)
		w.Sweep(c...)
		w.Replay(channel.ReplayChoice{}, nil, 0)
		w.Sleep(10 * PayloadTTL)
		w.Sweep(c...)
		if reads != 2 {
			t.Errorf("the step got the event %d times, want 2", reads)
		}
		w.WantObjects(0, "when nothing refers to the origin")
	})
}

func TestContext_ASendersOwnLinkToAnOriginReachesNoStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://s0", Accept)
		w.Apply(Carrying("data", Sequence(1, channel.Always, nil))...)
		w.Publish("c0", NewEvent("1").With(event.Attribute{Name: flow.OriginAttribute, Value: "http://elsewhere"}))
		synctest.Wait()
		if calls := w.Called("http://s0"); len(calls) != 1 || len(calls[0].Event.Attributes) > 0 {
			t.Errorf("the step got %+v", calls)
		}
	})
}

func TestContext_TheAnswerIsThatOfTheLastStepOfTheSequenceThatWasCalled(t *testing.T) {
	for name, tt := range map[string]struct {
		edit func(c []*channel.Channel)
		want string
	}{
		"its reply is another Sequence": {func(c []*channel.Channel) { AsSequence("first", c[:2]); AsSequence("second", c[2:]) }, "s1"},
		"channels that are chained":     {func([]*channel.Channel) {}, "s3"},
		"its last step is a Sequence": {func(c []*channel.Channel) {
			AsSequence("outer", c[:2])
			AsSequence("inner", c[2:])
			c[1].Subscriptions[0].Subscriber = nil
		}, "s3"},
	} {
		for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always, channel.Colocated} {
			Bubble(t, fmt.Sprint(name, " ", mode), func(t *testing.T) {
				inPod := &Pods{Hold: map[string][]string{"pod": {"u0", "u1", "u2", "u3"}}}
				w := NewPayloadWorld(t, func(c *channel.Config) { c.Pods = inPod })
				inPod.World = w.World
				defer w.Stop()
				for i := range 4 {
					w.Step(fmt.Sprint("http://s", i), FreshReply(fmt.Sprint("s", i)))
				}
				c := Sequence(4, mode, nil)
				tt.edit(c)
				w.Apply(c...)
				if got := w.Ask(NewEvent("1"))(); got != tt.want || len(w.Called("http://s3")) != 1 {
					t.Errorf("the answer is %q, want %q; the last step of all was called %d times", got, tt.want, len(w.Called("http://s3")))
				}
			})
		}
	}
}

func TestContext_ARedriveReplacesAFailureAndNothingReplacesAnAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://s0", Status(http.StatusBadRequest, "no"))
		w.Step("http://reply", Status(http.StatusBadRequest, "no"))
		c := Sequence(1, channel.Always, func(_ int, s *channel.Subscription) {
			s.Reply = &channel.Destination{Target: egress.Target{URL: "http://reply"}}
		})
		c[0].Retain = time.Hour
		w.Apply(c...)
		answer := w.Ask(NewEvent("1"))
		want := func(when, want string) {
			t.Helper()
			if got := answer(); got != want {
				t.Errorf("%s the answer is %q, want %q", when, got, want)
			}
		}
		want("at first", "s0 answered 400")
		w.Step("http://s0", FreshReply("good"))
		w.Redrive(channel.LetterChoice{}, 0)
		want("after a redrive, whose reply fails,", "good")
		w.Step("http://s0", Status(http.StatusBadRequest, "no"))
		w.Ask(NewEvent("1"))
		want("after a duplicate has failed", "good")

		w.Step("http://s0", FreshReply("second"))
		w.Step("http://reply", Accept)
		answer = w.Ask(NewEvent("2"))
		want("for another event", "second")
		w.Step("http://s0", FreshReply("replayed"))
		w.Replay(channel.ReplayChoice{}, nil, 0)
		want("after a replay", "second")
	})
}

func TestContext_TheFlowOfADeadLetterSinkDoesNotAnswerTheCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://s0", Status(http.StatusBadRequest, "no"))
		w.Step("http://s1", FreshReply("of the sink"))
		c := Sequence(2, channel.Always, nil)
		c[0].Subscriptions[0].Reply, c[0].Subscriptions[0].DeadLetter = nil, &channel.Destination{Channel: "ns/c1"}
		w.Apply(c...)
		if got := w.Ask(NewEvent("1"))(); got != "s0 answered 400" || len(w.Called("http://s1")) != 1 {
			t.Errorf("the answer is %q, and the sink got %d events", got, len(w.Called("http://s1")))
		}
	})
}

// An answer is posted over HTTP to a channel that has an EventPolicy. The event's flow.Context must survive that request.
func TestContext_FollowsAnAnswerToTheNextChannelOverHTTP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://s0", FreshReply("s0"))
		w.Step("http://s1", FreshReply("s1"))
		w.World.Step("http://c1", func(r *egress.Request) egress.Result {
			if len(r.Extra) != 1 || r.Extra[0].Name != flow.ContextHeader {
				t.Errorf("the request has the headers %v", r.Extra)
				return Accept(r)
			}
			if _, err := w.Dispatcher.Continue(&channel.Channel{Namespace: "ns"}, NewEvent("another"), r.Extra[0].Value); err == nil {
				t.Error("the header was taken for another event")
			}
			if _, err := w.Dispatcher.Continue(&channel.Channel{Namespace: "other"}, r.Event, r.Extra[0].Value); err == nil {
				t.Error("the header was taken in another namespace")
			}
			e, err := w.Dispatcher.Continue(&channel.Channel{Namespace: "ns"}, flow.Context{}.On(r.Event), r.Extra[0].Value)
			if err != nil {
				t.Error(err)
			}
			w.Publish("c1", e)
			return Accept(r)
		})
		w.Step("http://reply", func(r *egress.Request) egress.Result {
			if len(r.Extra) > 0 {
				t.Errorf("the reply of the flow got the headers %v", r.Extra)
			}
			return Accept(r)
		})
		c := AsSequence("flow", Sequence(2, channel.Always, func(i int, s *channel.Subscription) {
			s.Reply = &channel.Destination{Target: egress.Target{URL: []string{"http://c1", "http://reply"}[i]}}
		}))
		w.Apply(c...)
		if got := w.Ask(NewEvent("1"))(); got != "s1" {
			t.Errorf("the answer is %q, want that of the last step", got)
		}
	})
}
