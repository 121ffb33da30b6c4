package workflows_test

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
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

func TestMemory_OneWorkflowLeavesSpaceForOtherWorkflowsAndNamespaces(t *testing.T) {
	const runs, size = 40, 400_000
	for name, grows := range map[string]string{
		"by an answer":  CallOf("large"),
		"by computing":  fmt.Sprintf(`{set: '${ "x" * %d }'}`, size),
		"beside a call": fmt.Sprintf(`{fork: {branches: [a: %s, b: {do: [c: %s, d: {set: '${ "x" * %d }'}]}]}}`, CallOf("slow"), CallOf("quick"), size),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := budget.New(48 << 20)
				w := NewPayloadWorld(t, func(c *channel.Config) { c.Budget, c.Tuning.ByteBudget = b, b.Total() }).World
				defer w.Stop()
				w.Step("http://large", Reply(func(*event.Event) *event.Event { return InputOf("a", `"`+strings.Repeat("x", size)+`"`) }))
				w.Step("http://quick", Accept)
				w.Step("http://small", Accept)
				w.Step("http://slow", func(*egress.Request) egress.Result {
					time.Sleep(time.Minute)
					return egress.Result{Status: 202}
				})
				other := WorkflowChannel(t, "other", "small", "a: "+CallOf("small"), "small")
				w.Apply(other, WorkflowChannel(t, "ns", "small", "a: "+CallOf("small"), "small"),
					WorkflowChannel(t, "ns", "greedy", "a: "+grows+", b: "+CallOf("slow"), "large", "slow", "quick"))
				for n := range runs {
					w.Publish("greedy", InputOf(fmt.Sprint(n), "{}"))
				}
				time.Sleep(time.Second)
				if used := b.Used(); used < b.Total()/3 || used > b.Total()*7/8 {
					t.Errorf("the runs hold %d of %d bytes, want about half", used, b.Total())
				}
				w.Publish("small", InputOf("neighbour", "{}"))
				if err := w.Dispatcher.Publish(t.Context(), other, InputOf("stranger", "{}")); err != nil {
					t.Fatal(err)
				}
				if time.Sleep(time.Second); len(w.Called("http://small")) != 2 {
					t.Errorf("%d of 2 small runs have made their call", len(w.Called("http://small")))
				}
				time.Sleep(time.Hour)
				if left := w.Backlog("greedy", "ns-greedy"); left.Unsettled.Records+left.Kept.Records > 0 || b.Used() != 0 {
					t.Errorf("left are %+v, and %d bytes of the budget", left, b.Used())
				}
			})
		})
	}
}

// faults counts the runs that have failed by exceeding MaxBreadth.
type faults struct {
	*World
	n atomic.Int64
}

func (f *faults) Hop(h *channel.Hop) {
	if h.Final && h.Result.Err != nil && strings.Contains(h.Result.Err.Error(), "does it start itself twice?") {
		f.n.Add(1)
	}
}

func TestBreadth_StopsAWorkflowThatStartsItselfTwice(t *testing.T) {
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
				w := NewPayloadWorld(t, func(c *channel.Config) { c.Observer, seen.World = &seen, c.Observer.(*World) }).World
				defer w.Stop()
				channels := Broker(t, channel.Always, [2]string{"again", "again"})
				trigger := channels[1].Subscriptions[0]
				trigger.Subscriber, trigger.Reply = nil, &channel.Destination{Channel: "ns/w"}
				var runs atomic.Int64
				w.Step("http://count", func(*egress.Request) egress.Result {
					if runs.Add(1) > 3*workflows.MaxBreadth {
						return Status(400, "too many")(nil)
					}
					return egress.Result{Status: 202}
				})
				tasks := "count: " + CallOf("count") + ", both: {fork: {branches: [a: " + start + ", b: " + start + "]}}"
				w.Apply(slices.Concat(channels, []*channel.Channel{WorkflowChannel(t, "ns", "w", tasks, "count")})...)
				w.Publish("w", InputOf("a", "{}"))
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
