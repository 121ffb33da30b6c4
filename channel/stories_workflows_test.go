package channel_test

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// workflowStories are the workflow scenarios of TestStories_MatchTheirTranscripts.
var workflowStories = map[string]func(s *story){
	"a-run-makes-its-calls-in-memory": func(s *story) {
		s.Apply(s.workflow(CallsA + ", " + CallsB)...)
		s.call(InputOf("1", "{}"))
	},
	"a-run-forks": func(s *story) {
		c := s.workflow("both: {fork: {branches: [" + CallsA + ", " + CallsB + "]}}")
		s.serve("a", After(100*time.Millisecond, Accept))
		s.startRun(c)
	},
	"a-run-is-stored-around-an-unrepeatable-call": func(s *story) {
		table := s.workflow(CallsA + `, once: {metadata: {sidestep.dev/repeatable: "false"}, do: [` + CallsB + "]}, c: " + CallOf("a"))
		table[len(table)-2].Durability = flow.DurableStart // do not log call results, so that the run itself must be stored
		s.startRun(table)
	},
	"a-run-repeats-a-call-after-503": func(s *story) {
		c := s.workflow(CallsA + ", " + CallsB)
		s.serve("b", Status(503, "no"), Status(503, "no"), Accept)
		s.startRun(c)
	},
	"a-run-repeats-two-calls-of-a-fork": func(s *story) {
		c := s.workflow("both: {fork: {branches: [" + CallsA + ", " + CallsB + "]}}")
		s.serve("a", Status(503, "no"), Accept)
		s.serve("b", After(100*time.Millisecond, Status(503, "no")))
		s.startRun(c)
	},
	"a-run-repeats-a-call-while-it-listens": func(s *story) {
		c := s.workflow("either: {fork: {branches: [" + CallsA + ", " + ListensVain + "]}}")
		s.serve("a", Status(503, "no"))
		s.startRun(c)
	},
	"a-run-retries-by-its-own-catch": func(s *story) {
		c := s.workflow("t: " + WithRetry(CallOf("a")))
		s.serve("a", Status(500, "no"), Accept)
		s.startRun(c)
	},
	"a-run-fails-and-is-redriven": func(s *story) {
		c := s.workflow(CallsA + ", " + CallsB)
		s.serve("b", Status(400, "no"), Accept)
		s.startRun(c)
		s.redriveAll()
	},
	"a-run-raises-an-error": func(s *story) {
		s.Apply(s.workflow("no: {raise: {error: {type: 'https://example.com/no', status: 402}}}")...)
		s.call(InputOf("1", "{}"))
	},
	"a-run-sleeps": func(s *story) {
		s.startRun(s.workflow(CallsA + ", short: {wait: PT0.1S}, long: {wait: PT10S}, " + CallsB))
	},
	"a-run-gets-a-late-answer": func(s *story) {
		s.startRun(s.workflow(AsksA + ", " + CallsB))
		s.tell("the link is answered")
		s.Answer(s.Links("http://a")[0], InputOf("late", "{}"))
	},
	"a-run-gets-no-late-answer": func(s *story) { s.startRun(s.workflow(AsksA + ", " + CallsB)) },
	"a-run-is-cancelled-while-it-waits": func(s *story) {
		s.startRun(s.workflow(AsksA + ", " + CallsB))
		s.tell("the run is cancelled")
		_, err := s.Dispatcher.Cancel(s.World.T.Context(), channel.RunChoice{ID: "1"})
		Check(err)
		s.Sleep(time.Second)
		s.tell("its link is %s", s.Open(s.Links("http://a")[0]).State)
	},
	"a-run-hears-an-event": func(s *story) {
		s.startRun(s.workflow(ListensPaid + ", " + CallsB))
		s.post("b", paidEvent())
	},
	"a-run-hears-an-event-that-came-early": func(s *story) {
		s.Apply(s.workflow(ListensPaid + ", " + CallsB)...)
		s.post("b", paidEvent())
		s.post("c0", InputOf("1", "{}"))
	},
	"a-run-emits-an-event": func(s *story) {
		s.startRun(s.workflow("tell: {emit: {event: {with: {source: /s, type: news}}}}"))
	},
	"a-run-calls-a-quick-flow": func(s *story) { s.startRun(s.workflow(CallsInner + ", " + CallsB)) },
	"a-run-calls-a-slow-flow": func(s *story) {
		c := s.workflow(CallsInner + ", " + CallsB)
		s.serve("a", After(10*time.Second, Accept))
		s.startRun(c)
	},
	"a-run-goes-on-after-a-crash": func(s *story) {
		c := s.workflow(CallsA + ", nap: {wait: PT10S}, " + CallsB)
		s.serve("b", After(time.Minute, Accept), Accept)
		s.startRun(c)
		s.tell("the process is killed, and another starts")
		s.Crash()
		s.Start(func(c *channel.Config) { c.Claims = s.Claims }, s.configure)
		s.Apply(c...)
	},
	"a-run-keeps-its-definition-through-an-edit": func(s *story) {
		s.startRun(s.workflow(ListensPaid + ", " + CallsB))
		s.edit("the workflow calls a in place of b", s.workflow(ListensPaid+", "+CallsA))
		s.post("b", paidEvent())
	},
}

// workflow returns a table with the workflow c0, its Broker b, and a workflow inner that calls the step a.
func (s *story) workflow(tasks string) []*channel.Channel {
	t := s.World.T
	// Raise the payload threshold, so that no transcript depends on whether a stored run is large enough for the payload store.
	Check(s.Dispatcher.Tune(channel.Tuning{Threshold: 64 << 10}))
	for _, step := range []string{"a", "b", "reader"} {
		s.serve(step, Accept)
	}
	c := WorkflowChannel(t, "ns", "c0", tasks, "a", "b")
	step := c.Subscriptions[0]
	step.Policy, step.Workflow.Targets["inner"] = egress.Policy{Retry: 2, Delay: 5 * time.Second}, flow.Destination{Channel: "ns/inner"}
	return append(Broker(t, channel.Always, [2]string{"reader", "news"}), c, WorkflowChannel(t, "ns", "inner", CallsA, "a"))
}

func (s *story) startRun(table []*channel.Channel) {
	s.Apply(table...)
	s.post("c0", InputOf("1", "{}"))
}

func paidEvent() *event.Event {
	e := InputOf("p", `{"order": "7"}`)
	e.Type = "paid"
	return e
}
