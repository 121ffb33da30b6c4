package channel_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// stories are the scenarios of TestStories. Each has its transcript in testdata/stories.
var stories = map[string]func(s *story){
	"a-chain-stores-nothing-between-its-steps": func(s *story) {
		s.apply(s.three(channel.Always)...)
		s.post("c0", ev("1"))
	},
	"never-stores-each-answer": func(s *story) {
		s.apply(s.three(channel.Never)...)
		s.post("c0", ev("1"))
	},
	"a-slow-chain-is-stored-on-its-way": func(s *story) {
		c := s.three(channel.Always)
		s.serve("s0", after(2*time.Second, anew("s0")))
		s.apply(c...)
		s.post("c0", ev("1"))
	},
	"a-failure-in-mid-chain-is-stored-and-retried": func(s *story) {
		c := s.three(channel.Always)
		s.serve("s1", status(500, "no"), status(500, "no"), anew("s1"))
		s.apply(c...)
		s.post("c0", ev("1"))
	},
	"a-dead-letter-is-kept-and-redriven": func(s *story) {
		c := s.three(channel.Always)
		s.serve("s1", status(400, "no"), anew("s1"))
		s.apply(c...)
		answer := s.call(ev("1"))
		s.redriveAll()
		s.tell("the caller has %q", answer())
	},
	"a-dead-letter-waits-for-its-sink": func(s *story) {
		c := s.three(channel.Always)
		c[0].Subscriptions[0].DeadLetter = toURL("sink")
		s.serve("s0", status(400, "no"))
		s.serve("sink", status(503, "not now"), accept)
		s.apply(c...)
		s.post("c0", ev("1"))
	},
	"a-dead-letter-goes-to-a-channel": func(s *story) {
		c := s.three(channel.Always)
		c[0].Subscriptions[0].DeadLetter = &channel.Destination{Channel: "ns/c2"}
		s.serve("s0", status(400, "no"))
		s.apply(c...)
		s.call(ev("1"))
	},
	"a-refused-reply-does-not-repeat-its-step": func(s *story) {
		c := s.three(channel.Always)
		c[2].Subscriptions[0].Reply = toURL("reply")
		s.serve("reply", status(500, "no"), status(400, "no"), accept)
		s.apply(c...)
		s.post("c0", ev("1"))
		s.redriveAll()
	},
	"an-unusable-last-answer-fails-only-the-caller": func(s *story) {
		c := s.three(channel.Always)
		s.serve("s2", func(*egress.Request) egress.Result { return egress.Result{Status: 200, Err: egress.ErrReply} })
		s.apply(c...)
		s.call(ev("1"))
	},
	"a-delayed-event-waits-before-its-step": func(s *story) {
		s.apply(s.three(channel.Always)...)
		s.post("c0", at("1", 30*time.Second))
	},
	"a-chain-ends-before-a-paused-step": func(s *story) {
		c := s.three(channel.Always)
		s.apply(pausing(c, "u1")...)
		s.post("c0", ev("1"))
		s.edit("s1 is resumed", c)
	},
	"an-answer-waits-for-the-backend": func(s *story) {
		s.apply(s.three(channel.Never)...)
		s.refuseOnce("ns/c1", backend.ErrUnavailable)
		s.post("c0", ev("1"))
	},
	"an-answer-waits-if-its-next-channel-is-missing": func(s *story) {
		s.apply(s.three(channel.Never)...)
		s.refuseOnce("ns/c1", backend.ErrNotFound)
		s.post("c0", ev("1"))
	},
	"an-unrepeatable-step-keeps-its-answer-if-the-next-channel-is-missing": func(s *story) {
		c := s.three(channel.Always)
		c[0].Subscriptions[0].Unrepeatable = true
		s.apply(c...)
		s.refuseOnce("ns/c1", backend.ErrNotFound)
		s.post("c0", ev("1"))
	},
	"an-answer-that-is-too-large-is-a-dead-letter": func(s *story) {
		s.apply(s.three(channel.Never)...)
		s.refuseOnce("ns/c1", backend.ErrTooLarge)
		s.post("c0", ev("1"))
	},
	"an-event-that-cannot-be-spilled-is-retried-in-place": func(s *story) {
		c := s.three(channel.Always)
		s.serve("s1", status(500, "no"), anew("s1"))
		s.apply(c...)
		s.refuseOnce("ns/c1", backend.ErrTooLarge)
		s.post("c0", ev("1"))
	},
	"a-pod-runs-all-steps":                    inPodWith(0, none),
	"a-busy-pod-gives-the-event-to-another":   inPodWith(1, busy),
	"a-pod-without-room-gives-the-event-back": inPodWith(1, tooLarge),
	"a-lost-pod-has-its-steps-run-again":      inPodWith(1, dies),
	"a-step-fails-in-a-pod": func(s *story) {
		c := s.three(channel.Colocated)
		s.pod.hold["pod"] = []string{"u0", "u1", "u2"}
		s.serve("s0", status(500, "no"), anew("s0"))
		s.serve("s2", status(500, "no"), anew("s2"))
		s.apply(c...)
		s.post("c0", ev("1"))
	},
	"a-pod-reaches-its-checkpoint": func(s *story) {
		c := s.three(channel.Colocated)
		s.pod.hold["pod"] = []string{"u0", "u1", "u2"}
		s.serve("s1", after(2*time.Second, anew("s1")))
		s.apply(c...)
		s.post("c0", ev("1"))
	},
	"an-answer-goes-from-trigger-to-trigger": func(s *story) {
		s.serve("one", answering("b"))
		s.serve("two", answering("c"))
		s.serve("three", answering("unwanted"))
		s.serve("four", after(time.Second, status(500, "no")), accept)
		s.apply(broker(s.world.t, channel.Always, [2]string{"one", "a"}, [2]string{"two", "b"}, [2]string{"three", "c"}, [2]string{"four", "c"})...)
		s.post("b", typed("1", "a"))
	},
	"an-event-follows-its-step-through-an-edit": func(s *story) {
		p := egress.Policy{Retry: 3, Delay: 90 * time.Second}
		s.serve("a", anew("a"))
		s.serve("b", status(500, "no"), accept)
		s.apply(steps("ab", p)...)
		s.post("c0", ev("1"))
		s.edit("x is put in front", steps("xab", p))
	},
	"an-event-leaves-a-removed-step-out": func(s *story) {
		p := egress.Policy{Retry: 3, Delay: 90 * time.Second}
		s.serve("a", anew("a"))
		s.serve("b", status(500, "no"))
		s.serve("c", accept)
		s.apply(steps("abc", p)...)
		s.post("c0", ev("1"))
		s.edit("b is removed", steps("ac", p))
	},
	"the-last-part-completes-a-join": func(s *story) {
		s.apply(s.parallel(join.Spec{Within: time.Hour})...)
		s.post("p", ev("1"))
	},
	"a-failed-branch-is-a-part-and-a-dead-letter": func(s *story) {
		c := s.parallel(join.Spec{Within: time.Hour})
		s.serve("b0", status(400, "no"))
		s.apply(c...)
		s.post("p", ev("1"))
	},
	"a-filter-leaves-its-branch-out": func(s *story) {
		c := s.parallel(join.Spec{Within: time.Hour}, 0)
		s.serve("f0", accept)
		s.apply(c...)
		s.post("p", ev("1"))
	},
	"a-join-times-out-and-is-redriven": func(s *story) {
		c := s.parallel(join.Spec{Within: 20 * time.Second})
		s.serve("b1", after(40*time.Second, accept))
		s.apply(c...)
		s.post("p", ev("1"))
		s.redriveAll()
	},
	"a-trigger-joins-two-types": func(s *story) {
		s.serve("reply", accept)
		s.apply(joiningTrigger(join.Spec{Within: time.Hour})...)
		s.post("broker", ofOrder("1", "paid", "7"))
		s.post("broker", typed("without-an-order", "paid"))
		s.post("broker", ofOrder("2", "packed", "7"))
	},
	"a-late-answer-goes-on": func(s *story) {
		s.apply(s.withLateStep(time.Hour)...)
		answer := s.call(ev("1"))
		s.tell("the link is answered")
		s.answer(s.links("http://s1")[0], ev("late"))
		s.tell("the caller has %q", answer())
	},
	"a-late-answer-never-comes": func(s *story) {
		s.apply(s.withLateStep(30 * time.Second)...)
		s.call(ev("1"))
	},
	"a-late-answer-follows-its-step-through-an-edit": func(s *story) {
		s.apply(s.withLateStep(time.Hour)...)
		s.post("c0", ev("1"))
		longer := steps("xabc", egress.Policy{})
		for i := range 3 {
			longer[i+1].Subscriptions[0].Subscriber.URL = fmt.Sprint("http://s", i)
		}
		longer[2].Subscriptions[0].AnswersWithin = time.Hour
		s.edit("x is put in front", asSequence("flow", longer))
		s.tell("the link is answered")
		s.answer(s.links("http://s1")[0], ev("late"))
	},
	"a-nested-flow-returns-to-the-outer-one": func(s *story) {
		s.apply(s.nested()...)
		s.call(ev("1"))
	},
	"a-nested-flow-replies-before-it-returns": func(s *story) {
		c := s.nested()
		c[4].Subscriptions[0].Reply = toURL("reply")
		s.serve("reply", status(400, "no"), accept)
		s.apply(c...)
		answer := s.call(ev("1"))
		s.redriveAll()
		s.tell("the caller has %q", answer())
	},
	"a-nested-flow-ends-without-an-answer": func(s *story) {
		c := s.nested()
		s.serve("s3", accept)
		s.apply(c...)
		s.call(ev("1"))
	},
	"a-nested-flow-fails-as-a-branch": func(s *story) {
		c := s.parallel(join.Spec{Within: time.Hour})
		c[1].Subscriptions[0].Subscriber, c[1].Subscriptions[0].Calls = nil, "ns/c0"
		c = slices.Concat(c, s.three(channel.Always))
		s.serve("s1", status(400, "no"))
		s.apply(c...)
		s.post("p", ev("1"))
	},
	"an-event-whose-payload-is-lost-is-a-dead-letter-without-data": func(s *story) {
		c := s.three(channel.Always)
		c[0].Subscriptions[0].DeadLetter = toURL("sink")
		s.serve("s0", status(400, "no"))
		s.serve("sink", func(*egress.Request) egress.Result {
			return egress.Result{Err: errors.Join(egress.ErrPayload, event.ErrPayloadGone)}
		}, accept)
		s.apply(c...)
		s.post("c0", s.large("1", randomBytes(1, 2*threshold)))
	},
}

func toURL(name string) *channel.Destination {
	return &channel.Destination{Target: egress.Target{URL: "http://" + name}}
}

// three returns a Sequence of s0, s1 and s2, each of which answers with an event of its name.
func (s *story) three(mode channel.ShortCircuit) []*channel.Channel {
	return asSequence("flow", sequence(3, mode, func(i int, sub *channel.Subscription) {
		s.serve(fmt.Sprint("s", i), anew(fmt.Sprint("s", i)))
		sub.Policy = egress.Policy{Retry: 3, Delay: 5 * time.Second}
	}))
}

func (s *story) withLateStep(within time.Duration) []*channel.Channel {
	c := s.three(channel.Always)
	c[1].Subscriptions[0].AnswersWithin = within
	s.serve("s1", accept)
	return c
}

// parallel returns a Parallel that joins a quick branch and a slow one.
func (s *story) parallel(spec join.Spec, filtered ...int) []*channel.Channel {
	s.serve("b0", answerAs("b0"))
	s.serve("b1", after(5*time.Second, answerAs("b1")))
	s.serve("reply", accept)
	return joining(2, &spec, filtered...)
}

func (s *story) nested() []*channel.Channel {
	c := nested(s.payloadWorld, channel.Always)
	for _, name := range strings.Fields("s0 s2 s3 s4") {
		s.serve(name, anew(name))
	}
	return c
}

// inPodWith returns the story of three steps in two pods, of which the first has trouble before one step.
func inPodWith(step int, wrong trouble) func(*story) {
	return func(s *story) {
		s.pod.hold["pod"], s.pod.hold["pod2"] = []string{"u0", "u1", "u2"}, []string{"u1", "u2"}
		s.pod.trouble = func(pod string, k int, answered bool) trouble {
			if pod == "pod" && k == step && !answered {
				return wrong
			}
			return none
		}
		s.apply(s.three(channel.Colocated)...)
		s.post("c0", ev("1"))
	}
}
