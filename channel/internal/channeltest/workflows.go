package channeltest

import (
	"testing"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// Ready-made workflow tasks for tests.
var (
	CallsA      = "a: " + CallOf("a")
	CallsB      = "b: " + CallOf("b")
	CallsInner  = "inner: " + CallOf("inner")
	AsksA       = "a: {metadata: {sidestep.dev/answers-within: 4m}, call: event, with: {target: a, event: {type: t}}}"
	ListensPaid = "paid: {listen: {to: {one: {with: {type: paid}, correlate: {order: {from: .data.order, expect: '7'}}}}}}"
	ListensVain = "never: {listen: {to: {one: {with: {type: never}}}}}"
)

func WithRetry(task string) string {
	return "{try: [a: " + task + "], catch: {retry: {limit: {attempt: {count: 1}}}}}"
}

// WithFields adds fields to a task.
func WithFields(fields, task string) string { return "{" + fields + ", " + task[1:] }

// WithCatch wraps task in a try whose catch has the given fields and calls the target "caught".
func WithCatch(task, fields string) string {
	return "{try: [a: " + task + "], catch: {do: [c: " + CallOf("caught") + "], " + fields + "}}"
}

// WorkflowChannel returns the channel of a workflow with the Broker ns/b. The workflow can call itself, and each given step at
// http://NAME.
func WorkflowChannel(t *testing.T, namespace, name, tasks string, steps ...string) *channel.Channel {
	t.Helper()
	p, err := workflow.Parse([]byte("document: {dsl: 1.0.3, namespace: " + namespace + ", name: " + name + ", version: 1.0.0}\ndo: [" + tasks + "]"))
	if err != nil {
		t.Fatal(err)
	}
	w := &flow.Workflow{Definition: p.Text, Broker: "ns/b", Targets: map[string]flow.Destination{name: {Channel: namespace + "/" + name}}}
	for _, f := range p.Filters {
		w.Listens = append(w.Listens, flow.Listen{Filter: f.Text, Attributes: f.Attributes})
	}
	for _, step := range steps {
		w.Targets[step] = flow.Destination{Target: egress.Target{URL: "http://" + step}}
	}
	return &channel.Channel{Namespace: namespace, Name: name, URL: "http://" + name, Subscriptions: []*channel.Subscription{{
		UID: namespace + "-" + name, Namespace: namespace, Name: name, Workflow: w,
	}}}
}

// CallOf returns a task that calls target with an empty object.
func CallOf(target string) string {
	return "{call: event, with: {target: " + target + ", event: {type: t, data: {}}}}"
}

func InputOf(id, data string) *event.Event {
	return &event.Event{SpecVersion: "1.0", ID: id, Source: "test", Type: "t", DataContentType: "application/json", Data: []byte(data)}
}
