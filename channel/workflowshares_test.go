package channel_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// workflowChannel is a workflow with the Broker ns/b. Its targets are itself, and steps at http://NAME.
func workflowChannel(t *testing.T, namespace, name, tasks string, steps ...string) *channel.Channel {
	t.Helper()
	p, err := workflow.Parse([]byte("document: {dsl: 1.0.3, namespace: " + namespace + ", name: " + name + ", version: 1.0.0}\ndo: [" + tasks + "]"))
	if err != nil {
		t.Fatal(err)
	}
	w := &flow.Workflow{Definition: p.Text, Broker: "ns/b", Targets: map[string]flow.Destination{name: {Channel: namespace + "/" + name}}}
	for _, step := range steps {
		w.Targets[step] = flow.Destination{Target: egress.Target{URL: "http://" + step}}
	}
	return &channel.Channel{Namespace: namespace, Name: name, URL: "http://" + name, Subscriptions: []*channel.Subscription{{
		UID: namespace + "-" + name, Namespace: namespace, Name: name, Workflow: w,
	}}}
}

// callOf is a task that calls a target with an empty object.
func callOf(target string) string {
	return "{call: event, with: {target: " + target + ", event: {type: t, data: {}}}}"
}

func inputOf(id, data string) *event.Event {
	return &event.Event{SpecVersion: "1.0", ID: id, Source: "test", Type: "t", DataContentType: "application/json", Data: []byte(data)}
}

func TestTheRunsOfOneWorkflowLeaveRoomForItsNeighboursAndOtherNamespaces(t *testing.T) {
	const runs, size = 40, 400_000
	for name, grows := range map[string]string{
		"by an answer":  callOf("large"),
		"by computing":  fmt.Sprintf(`{set: '${ "x" * %d }'}`, size),
		"beside a call": fmt.Sprintf(`{fork: {branches: [a: %s, b: {do: [c: %s, d: {set: '${ "x" * %d }'}]}]}}`, callOf("slow"), callOf("quick"), size),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := budget.New(48 << 20)
				w := newPayloadWorld(t, func(c *channel.Config) { c.Budget, c.Tuning.ByteBudget = b, b.Total() }).world
				defer w.stop()
				w.step("http://large", reply(func(*event.Event) *event.Event { return inputOf("a", `"`+strings.Repeat("x", size)+`"`) }))
				w.step("http://quick", accept)
				w.step("http://small", accept)
				w.step("http://slow", func(*egress.Request) egress.Result {
					time.Sleep(time.Minute)
					return egress.Result{Status: 202}
				})
				other := workflowChannel(t, "other", "small", "a: "+callOf("small"), "small")
				w.apply(other, workflowChannel(t, "ns", "small", "a: "+callOf("small"), "small"),
					workflowChannel(t, "ns", "greedy", "a: "+grows+", b: "+callOf("slow"), "large", "slow", "quick"))
				for n := range runs {
					w.publish("greedy", inputOf(fmt.Sprint(n), "{}"))
				}
				time.Sleep(time.Second)
				if used := b.Used(); used < b.Total()/3 || used > b.Total()*7/8 {
					t.Errorf("the runs hold %d of %d bytes, want about half", used, b.Total())
				}
				w.publish("small", inputOf("neighbour", "{}"))
				if err := w.d.Publish(t.Context(), other, inputOf("stranger", "{}")); err != nil {
					t.Fatal(err)
				}
				if time.Sleep(time.Second); len(w.called("http://small")) != 2 {
					t.Errorf("%d of 2 small runs have made their call", len(w.called("http://small")))
				}
				time.Sleep(time.Hour)
				if left := w.backlog("greedy", "ns-greedy"); left.Unsettled.Records+left.Kept.Records > 0 || b.Used() != 0 {
					t.Errorf("left are %+v, and %d bytes of the budget", left, b.Used())
				}
			})
		})
	}
}

// faults counts the runs that have failed at the limit of breadth.
type faults struct {
	*world
	n atomic.Int64
}

func (f *faults) Hop(h *channel.Hop) {
	if h.Final && h.Result.Err != nil && strings.Contains(h.Result.Err.Error(), "does it start itself twice?") {
		f.n.Add(1)
	}
}

func TestAWorkflowThatStartsItselfTwiceComesToAnEnd(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes long: it has ten thousand runs")
	}
	for name, start := range map[string]string{
		"run":  "{run: {await: false, workflow: {namespace: ns, name: w, version: 1.0.0}}}",
		"emit": "{emit: {event: {with: {type: again}}}}",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var seen faults
				w := newPayloadWorld(t, func(c *channel.Config) { c.Observer, seen.world = &seen, c.Observer.(*world) }).world
				defer w.stop()
				channels := broker(t, channel.Always, [2]string{"again", "again"})
				trigger := channels[1].Subscriptions[0]
				trigger.Subscriber, trigger.Reply = nil, &channel.Destination{Channel: "ns/w"}
				var runs atomic.Int64
				w.step("http://count", func(*egress.Request) egress.Result {
					if runs.Add(1) > 3*workflows.MaxBreadth {
						return status(400, "too many")(nil)
					}
					return egress.Result{Status: 202}
				})
				tasks := "count: " + callOf("count") + ", both: {fork: {branches: [a: " + start + ", b: " + start + "]}}"
				w.apply(slices.Concat(channels, []*channel.Channel{workflowChannel(t, "ns", "w", tasks, "count")})...)
				w.publish("w", inputOf("a", "{}"))
				for before := int64(-1); before != runs.Load(); time.Sleep(time.Minute) {
					before = runs.Load()
				}
				if n := runs.Load(); n < workflows.MaxBreadth || n > 2*workflows.MaxBreadth || seen.n.Load() == 0 {
					t.Errorf("there were %d runs, and %d have met the limit", n, seen.n.Load())
				}
			})
		})
	}
}
