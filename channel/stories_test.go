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
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// stories are the scenarios of TestStories_MatchTheirTranscripts. The transcripts are in testdata/stories.
var stories = map[string]func(s *story){
	"a-chain-stores-nothing-between-its-steps": func(s *story) {
		s.Apply(s.three(channel.Always)...)
		s.post("c0", NewEvent("1"))
	},
	"never-stores-each-answer": func(s *story) {
		s.Apply(s.three(channel.Never)...)
		s.post("c0", NewEvent("1"))
	},
	"a-slow-chain-is-stored-on-its-way": func(s *story) {
		c := s.three(channel.Always)
		s.serve("s0", After(2*time.Second, FreshReply("s0")))
		s.Apply(c...)
		s.post("c0", NewEvent("1"))
	},
	"a-failure-in-mid-chain-is-stored-and-retried": func(s *story) {
		c := s.three(channel.Always)
		s.serve("s1", Status(500, "no"), Status(500, "no"), FreshReply("s1"))
		s.Apply(c...)
		s.post("c0", NewEvent("1"))
	},
	"a-dead-letter-is-kept-and-redriven": func(s *story) {
		c := s.three(channel.Always)
		s.serve("s1", Status(400, "no"), FreshReply("s1"))
		s.Apply(c...)
		answer := s.call(NewEvent("1"))
		s.redriveAll()
		s.tell("the caller has %q", answer())
	},
	"a-dead-letter-waits-for-its-sink": func(s *story) {
		c := s.three(channel.Always)
		c[0].Subscriptions[0].DeadLetter = ToURL("sink")
		s.serve("s0", Status(400, "no"))
		s.serve("sink", Status(503, "not now"), Accept)
		s.Apply(c...)
		s.post("c0", NewEvent("1"))
	},
	"a-dead-letter-goes-to-a-channel": func(s *story) {
		c := s.three(channel.Always)
		c[0].Subscriptions[0].DeadLetter = &channel.Destination{Channel: "ns/c2"}
		s.serve("s0", Status(400, "no"))
		s.Apply(c...)
		s.call(NewEvent("1"))
	},
	"a-refused-reply-does-not-repeat-its-step": func(s *story) {
		c := s.three(channel.Always)
		c[2].Subscriptions[0].Reply = ToURL("reply")
		s.serve("reply", Status(500, "no"), Status(400, "no"), Accept)
		s.Apply(c...)
		s.post("c0", NewEvent("1"))
		s.redriveAll()
	},
	"an-unusable-last-answer-fails-only-the-caller": func(s *story) {
		c := s.three(channel.Always)
		s.serve("s2", func(*egress.Request) egress.Result { return egress.Result{Status: 200, Err: egress.ErrReply} })
		s.Apply(c...)
		s.call(NewEvent("1"))
	},
	"a-delayed-event-waits-before-its-step": func(s *story) {
		s.Apply(s.three(channel.Always)...)
		s.post("c0", DelayedEvent("1", 30*time.Second))
	},
	"a-chain-ends-before-a-paused-step": func(s *story) {
		c := s.three(channel.Always)
		s.Apply(Pausing(c, "u1")...)
		s.post("c0", NewEvent("1"))
		s.edit("s1 is resumed", c)
	},
	"an-answer-waits-for-the-backend": func(s *story) {
		s.Apply(s.three(channel.Never)...)
		s.refuseOnce("ns/c1", backend.ErrUnavailable)
		s.post("c0", NewEvent("1"))
	},
	"an-answer-waits-if-its-next-channel-is-missing": func(s *story) {
		s.Apply(s.three(channel.Never)...)
		s.refuseOnce("ns/c1", backend.ErrNotFound)
		s.post("c0", NewEvent("1"))
	},
	"an-unrepeatable-step-keeps-its-answer-if-the-next-channel-is-missing": func(s *story) {
		c := s.three(channel.Always)
		c[0].Subscriptions[0].Unrepeatable = true
		s.Apply(c...)
		s.refuseOnce("ns/c1", backend.ErrNotFound)
		s.post("c0", NewEvent("1"))
	},
	"an-answer-that-is-too-large-is-a-dead-letter": func(s *story) {
		s.Apply(s.three(channel.Never)...)
		s.refuseOnce("ns/c1", backend.ErrTooLarge)
		s.post("c0", NewEvent("1"))
	},
	"an-event-that-cannot-be-spilled-is-retried-in-place": func(s *story) {
		c := s.three(channel.Always)
		s.serve("s1", Status(500, "no"), FreshReply("s1"))
		s.Apply(c...)
		s.refuseOnce("ns/c1", backend.ErrTooLarge)
		s.post("c0", NewEvent("1"))
	},
	"a-pod-runs-all-steps":                    inPodWith(0, NoTrouble),
	"a-busy-pod-gives-the-event-to-another":   inPodWith(1, PodBusy),
	"a-pod-without-room-gives-the-event-back": inPodWith(1, TooLarge),
	"a-lost-pod-has-its-steps-run-again":      inPodWith(1, PodDies),
	"a-step-fails-in-a-pod": func(s *story) {
		c := s.three(channel.Colocated)
		s.pod.Hold["pod"] = []string{"u0", "u1", "u2"}
		s.serve("s0", Status(500, "no"), FreshReply("s0"))
		s.serve("s2", Status(500, "no"), FreshReply("s2"))
		s.Apply(c...)
		s.post("c0", NewEvent("1"))
	},
	"a-pod-reaches-its-checkpoint": func(s *story) {
		c := s.three(channel.Colocated)
		s.pod.Hold["pod"] = []string{"u0", "u1", "u2"}
		s.serve("s1", After(2*time.Second, FreshReply("s1")))
		s.Apply(c...)
		s.post("c0", NewEvent("1"))
	},
	"an-answer-goes-from-trigger-to-trigger": func(s *story) {
		s.serve("one", Answering("b"))
		s.serve("two", Answering("c"))
		s.serve("three", Answering("unwanted"))
		s.serve("four", After(time.Second, Status(500, "no")), Accept)
		s.Apply(Broker(s.World.T, channel.Always, [2]string{"one", "a"}, [2]string{"two", "b"}, [2]string{"three", "c"}, [2]string{"four", "c"})...)
		s.post("b", Typed("1", "a"))
	},
	"an-event-follows-its-step-through-an-edit": func(s *story) {
		p := egress.Policy{Retry: 3, Delay: 90 * time.Second}
		s.serve("a", FreshReply("a"))
		s.serve("b", Status(500, "no"), Accept)
		s.Apply(Steps("ab", p)...)
		s.post("c0", NewEvent("1"))
		s.edit("x is put in front", Steps("xab", p))
	},
	"an-event-leaves-a-removed-step-out": func(s *story) {
		p := egress.Policy{Retry: 3, Delay: 90 * time.Second}
		s.serve("a", FreshReply("a"))
		s.serve("b", Status(500, "no"))
		s.serve("c", Accept)
		s.Apply(Steps("abc", p)...)
		s.post("c0", NewEvent("1"))
		s.edit("b is removed", Steps("ac", p))
	},
	"the-last-part-completes-a-join": func(s *story) {
		s.Apply(s.parallel(join.Spec{Within: time.Hour})...)
		s.post("p", NewEvent("1"))
	},
	"a-failed-branch-is-a-part-and-a-dead-letter": func(s *story) {
		c := s.parallel(join.Spec{Within: time.Hour})
		s.serve("b0", Status(400, "no"))
		s.Apply(c...)
		s.post("p", NewEvent("1"))
	},
	"a-filter-leaves-its-branch-out": func(s *story) {
		c := s.parallel(join.Spec{Within: time.Hour}, 0)
		s.serve("f0", Accept)
		s.Apply(c...)
		s.post("p", NewEvent("1"))
	},
	"a-join-times-out-and-is-redriven": func(s *story) {
		c := s.parallel(join.Spec{Within: 20 * time.Second})
		s.serve("b1", After(40*time.Second, Accept))
		s.Apply(c...)
		s.post("p", NewEvent("1"))
		s.redriveAll()
	},
	"a-trigger-joins-two-types": func(s *story) {
		s.serve("reply", Accept)
		s.Apply(JoiningTrigger(join.Spec{Within: time.Hour})...)
		s.post("broker", OfOrder("1", "paid", "7"))
		s.post("broker", Typed("without-an-order", "paid"))
		s.post("broker", OfOrder("2", "packed", "7"))
	},
	"a-late-answer-goes-on": func(s *story) {
		s.Apply(s.withLateStep(time.Hour)...)
		answer := s.call(NewEvent("1"))
		s.tell("the link is answered")
		s.Answer(s.Links("http://s1")[0], NewEvent("late"))
		s.tell("the caller has %q", answer())
	},
	"a-late-answer-never-comes": func(s *story) {
		s.Apply(s.withLateStep(30 * time.Second)...)
		s.call(NewEvent("1"))
	},
	"a-late-answer-follows-its-step-through-an-edit": func(s *story) {
		s.Apply(s.withLateStep(time.Hour)...)
		s.post("c0", NewEvent("1"))
		longer := Steps("xabc", egress.Policy{})
		for i := range 3 {
			longer[i+1].Subscriptions[0].Subscriber.URL = fmt.Sprint("http://s", i)
		}
		longer[2].Subscriptions[0].AnswersWithin = time.Hour
		s.edit("x is put in front", AsSequence("flow", longer))
		s.tell("the link is answered")
		s.Answer(s.Links("http://s1")[0], NewEvent("late"))
	},
	"a-nested-flow-returns-to-the-outer-one": func(s *story) {
		s.Apply(s.nested()...)
		s.call(NewEvent("1"))
	},
	"a-nested-flow-replies-before-it-returns": func(s *story) {
		c := s.nested()
		c[4].Subscriptions[0].Reply = ToURL("reply")
		s.serve("reply", Status(400, "no"), Accept)
		s.Apply(c...)
		answer := s.call(NewEvent("1"))
		s.redriveAll()
		s.tell("the caller has %q", answer())
	},
	"a-nested-flow-ends-without-an-answer": func(s *story) {
		c := s.nested()
		s.serve("s3", Accept)
		s.Apply(c...)
		s.call(NewEvent("1"))
	},
	"a-nested-flow-fails-as-a-branch": func(s *story) {
		c := s.parallel(join.Spec{Within: time.Hour})
		c[1].Subscriptions[0].Subscriber, c[1].Subscriptions[0].Calls = nil, "ns/c0"
		c = slices.Concat(c, s.three(channel.Always))
		s.serve("s1", Status(400, "no"))
		s.Apply(c...)
		s.post("p", NewEvent("1"))
	},
	"an-event-whose-payload-is-lost-is-a-dead-letter-without-data": func(s *story) {
		c := s.three(channel.Always)
		c[0].Subscriptions[0].DeadLetter = ToURL("sink")
		s.serve("s0", Status(400, "no"))
		s.serve("sink", func(*egress.Request) egress.Result {
			return egress.Result{Err: errors.Join(egress.ErrPayload, event.ErrPayloadGone)}
		}, Accept)
		s.Apply(c...)
		s.post("c0", s.Large("1", RandomBytes(1, 2*Threshold)))
	},
}

// three returns a Sequence of s0, s1 and s2. Each step answers with an event whose id is the step's name.
func (s *story) three(mode channel.ShortCircuit) []*channel.Channel {
	return AsSequence("flow", Sequence(3, mode, func(i int, sub *channel.Subscription) {
		s.serve(fmt.Sprint("s", i), FreshReply(fmt.Sprint("s", i)))
		sub.Policy = egress.Policy{Retry: 3, Delay: 5 * time.Second}
	}))
}

func (s *story) withLateStep(within time.Duration) []*channel.Channel {
	c := s.three(channel.Always)
	c[1].Subscriptions[0].AnswersWithin = within
	s.serve("s1", Accept)
	return c
}

// parallel returns a Parallel that joins a quick branch and a slow one.
func (s *story) parallel(spec join.Spec, filtered ...int) []*channel.Channel {
	s.serve("b0", AnswerAs("b0"))
	s.serve("b1", After(5*time.Second, AnswerAs("b1")))
	s.serve("reply", Accept)
	return Joining(2, &spec, filtered...)
}

func (s *story) nested() []*channel.Channel {
	c := Nested(s.PayloadWorld, channel.Always)
	for _, name := range strings.Fields("s0 s2 s3 s4") {
		s.serve(name, FreshReply(name))
	}
	return c
}

// inPodWith returns a scenario with three steps in two pods. The first pod fails with the given Trouble before the given step.
func inPodWith(step int, wrong Trouble) func(*story) {
	return func(s *story) {
		s.pod.Hold["pod"], s.pod.Hold["pod2"] = []string{"u0", "u1", "u2"}, []string{"u1", "u2"}
		s.pod.Trouble = func(pod string, k int, answered bool) Trouble {
			if pod == "pod" && k == step && !answered {
				return wrong
			}
			return NoTrouble
		}
		s.Apply(s.three(channel.Colocated)...)
		s.post("c0", NewEvent("1"))
	}
}

// A step's first response is lost before it is stored. The step must be called again with the same callback link, still open.
func TestLink_ReopensIfItsStepIsCalledAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStory(t)
		defer s.Stop()
		c := s.withLateStep(time.Hour)
		c[2].ShortCircuit = channel.Never
		s.serve("s1", FreshReply("at once"), Accept)
		s.Apply(c...)
		s.refuseOnce("ns/c2", backend.ErrNotFound)
		s.Publish("c0", NewEvent("1"))
		time.Sleep(50 * time.Millisecond)
		s.Apply(c[:1]...) // remove the step, so that its unstored response is lost as in a crash
		s.Apply(c...)
		if links := s.Links("http://s1"); len(links) != 2 || links[0] != links[1] || s.Open(links[1]).State != channel.LinkOpen {
			t.Errorf("the links are %q, and the last one is %q", links, s.Open(links[len(links)-1]).State)
		}
	})
}
