package channel_test

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// The tasks that the stories of workflows are made of.
var (
	callsA      = "a: " + callOf("a")
	callsB      = "b: " + callOf("b")
	callsInner  = "inner: " + callOf("inner")
	asksA       = "a: {metadata: {sidestep.dev/answers-within: 4m}, call: event, with: {target: a, event: {type: t}}}"
	listensPaid = "paid: {listen: {to: {one: {with: {type: paid}, correlate: {order: {from: .data.order, expect: '7'}}}}}}"
	listensVain = "never: {listen: {to: {one: {with: {type: never}}}}}"
)

// workflowStories are scenarios of TestStories, like stories.
var workflowStories = map[string]func(s *story){
	"a-run-makes-its-calls-in-memory": func(s *story) {
		s.apply(s.workflow(callsA + ", " + callsB)...)
		s.call(inputOf("1", "{}"))
	},
	"a-run-forks": func(s *story) {
		c := s.workflow("both: {fork: {branches: [" + callsA + ", " + callsB + "]}}")
		s.serve("a", after(100*time.Millisecond, accept))
		s.startRun(c)
	},
	"a-run-is-stored-around-an-unrepeatable-call": func(s *story) {
		table := s.workflow(callsA + `, once: {metadata: {sidestep.dev/repeatable: "false"}, do: [` + callsB + "]}, c: " + callOf("a"))
		table[len(table)-2].Durability = flow.DurableStart // a call log needs no such stores
		s.startRun(table)
	},
	"a-run-repeats-a-call-after-503": func(s *story) {
		c := s.workflow(callsA + ", " + callsB)
		s.serve("b", status(503, "no"), status(503, "no"), accept)
		s.startRun(c)
	},
	"a-run-repeats-two-calls-of-a-fork": func(s *story) {
		c := s.workflow("both: {fork: {branches: [" + callsA + ", " + callsB + "]}}")
		s.serve("a", status(503, "no"), accept)
		s.serve("b", after(100*time.Millisecond, status(503, "no")))
		s.startRun(c)
	},
	"a-run-repeats-a-call-while-it-listens": func(s *story) {
		c := s.workflow("either: {fork: {branches: [" + callsA + ", " + listensVain + "]}}")
		s.serve("a", status(503, "no"))
		s.startRun(c)
	},
	"a-run-retries-by-its-own-catch": func(s *story) {
		c := s.workflow("t: " + withRetry(callOf("a")))
		s.serve("a", status(500, "no"), accept)
		s.startRun(c)
	},
	"a-run-fails-and-is-redriven": func(s *story) {
		c := s.workflow(callsA + ", " + callsB)
		s.serve("b", status(400, "no"), accept)
		s.startRun(c)
		s.redriveAll()
	},
	"a-run-raises-an-error": func(s *story) {
		s.apply(s.workflow("no: {raise: {error: {type: 'https://example.com/no', status: 402}}}")...)
		s.call(inputOf("1", "{}"))
	},
	"a-run-sleeps": func(s *story) {
		s.startRun(s.workflow(callsA + ", short: {wait: PT0.1S}, long: {wait: PT10S}, " + callsB))
	},
	"a-run-gets-a-late-answer": func(s *story) {
		s.startRun(s.workflow(asksA + ", " + callsB))
		s.tell("the link is answered")
		s.answer(s.links("http://a")[0], inputOf("late", "{}"))
	},
	"a-run-gets-no-late-answer": func(s *story) { s.startRun(s.workflow(asksA + ", " + callsB)) },
	"a-run-is-cancelled-while-it-waits": func(s *story) {
		s.startRun(s.workflow(asksA + ", " + callsB))
		s.tell("the run is cancelled")
		_, err := s.d.Cancel(s.world.t.Context(), channel.RunChoice{ID: "1"})
		check(err)
		s.sleep(time.Second)
		s.tell("its link is %s", s.open(s.links("http://a")[0]).State)
	},
	"a-run-hears-an-event": func(s *story) {
		s.startRun(s.workflow(listensPaid + ", " + callsB))
		s.post("b", paidEvent())
	},
	"a-run-hears-an-event-that-came-early": func(s *story) {
		s.apply(s.workflow(listensPaid + ", " + callsB)...)
		s.post("b", paidEvent())
		s.post("c0", inputOf("1", "{}"))
	},
	"a-run-emits-an-event": func(s *story) {
		s.startRun(s.workflow("tell: {emit: {event: {with: {source: /s, type: news}}}}"))
	},
	"a-run-calls-a-quick-flow": func(s *story) { s.startRun(s.workflow(callsInner + ", " + callsB)) },
	"a-run-calls-a-slow-flow": func(s *story) {
		c := s.workflow(callsInner + ", " + callsB)
		s.serve("a", after(10*time.Second, accept))
		s.startRun(c)
	},
	"a-run-goes-on-after-a-crash": func(s *story) {
		c := s.workflow(callsA + ", nap: {wait: PT10S}, " + callsB)
		s.serve("b", after(time.Minute, accept), accept)
		s.startRun(c)
		s.tell("the process is killed, and another starts")
		s.crash()
		s.start(func(c *channel.Config) { c.Claims = s.claims }, s.configure)
		s.apply(c...)
	},
	"a-run-keeps-its-definition-through-an-edit": func(s *story) {
		s.startRun(s.workflow(listensPaid + ", " + callsB))
		s.edit("the workflow calls a in place of b", s.workflow(listensPaid+", "+callsA))
		s.post("b", paidEvent())
	},
}

// workflow returns a table with the workflow c0, its Broker b, and a workflow inner that calls the step a.
func (s *story) workflow(tasks string) []*channel.Channel {
	t := s.world.t
	check(s.d.Tune(channel.Tuning{Threshold: 64 << 10})) // so that no transcript depends on the size of a stored run
	for _, step := range []string{"a", "b", "reader"} {
		s.serve(step, accept)
	}
	c := workflowChannel(t, "ns", "c0", tasks, "a", "b")
	step := c.Subscriptions[0]
	step.Policy, step.Workflow.Targets["inner"] = egress.Policy{Retry: 2, Delay: 5 * time.Second}, flow.Destination{Channel: "ns/inner"}
	p, err := workflow.Compile(step.Workflow.Definition)
	check(err)
	for _, f := range p.Filters {
		step.Workflow.Listens = append(step.Workflow.Listens, flow.Listen{Filter: f.Text, Attributes: f.Attributes})
	}
	return append(broker(t, channel.Always, [2]string{"reader", "news"}), c, workflowChannel(t, "ns", "inner", callsA, "a"))
}

func (s *story) startRun(table []*channel.Channel) {
	s.apply(table...)
	s.post("c0", inputOf("1", "{}"))
}

func paidEvent() *event.Event {
	e := inputOf("p", `{"order": "7"}`)
	e.Type = "paid"
	return e
}
