package recording

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/address"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/scope"
)

// The values of history.Entry.Kind.
const (
	kindWorkflow = "Workflow"
	kindSequence = "Sequence"
	kindParallel = "Parallel"
	kindBroker   = "Broker"
	kindChannel  = "Channel"
)

type flowName struct{ namespace, name, kind string }

// recordedFlow describes a flow that has history or a lifecycle sink. It is rebuilt for each new table.
type recordedFlow struct {
	flowName
	// first is the flow's first step, which holds the flow's settings. backlog names the side log that buffers history entries.
	first   *flow.Step
	backlog string
	keep    time.Duration // history retention; 0 or less disables history
	data    bool
	labels  []string
	hasSink bool
	tokens  address.Tokens // URL secrets to mask in history; covers all steps, as a step may pass its secret on to the next
	// digest and definition are empty for a workflow, because each run carries its own definition.
	digest, definition string
}

// nameOf returns the flow that a step belongs to.
func (recorder *Recorder) nameOf(s *flow.Step) flowName {
	switch c := s.Channel; {
	case s.Workflow != nil:
		return flowName{c.Namespace, cmp.Or(s.Name, c.Name), kindWorkflow}
	case c.Trigger != nil:
		namespace, name, _ := strings.Cut(c.Trigger.Broker, "/")
		return flowName{namespace, recorder.owner(name), kindBroker}
	case c.Broker:
		return flowName{c.Namespace, recorder.owner(c.Name), kindBroker}
	case s.Part.Parallel:
		return flowName{c.Namespace, recorder.owner(s.Part.Flow), kindParallel}
	case s.Part.Flow != "":
		return flowName{c.Namespace, recorder.owner(s.Part.Flow + "-0"), kindSequence}
	}
	return flowName{s.Channel.Namespace, s.Channel.Name, kindChannel}
}

// owner returns the name of the flow that has the given entry channel.
func (recorder *Recorder) owner(channel string) (name string) {
	if recorder.OwnerOf != nil {
		name, _ = recorder.OwnerOf(channel)
	}
	return cmp.Or(name, channel)
}

// Follow updates the set of recorded flows from a new table.
func (recorder *Recorder) Follow(v *flow.View) {
	steps := map[flowName][]*flow.Step{}
	for s := range stepsOf(v) {
		if s.Workflow != nil || s.Channel.History.Keep > 0 {
			steps[recorder.nameOf(s)] = nil
		}
	}
	for s := range stepsOf(v) {
		if others, wanted := steps[recorder.nameOf(s)]; wanted {
			steps[recorder.nameOf(s)] = append(others, s)
		}
	}
	byStep := map[string]*recordedFlow{}
	for name, all := range steps {
		if f := newFlow(name, all); f.hasSink || f.keep > 0 && recorder.History != nil {
			for _, s := range all {
				byStep[s.UID] = f
			}
			recorder.startBackground()
		}
	}
	recorder.removed.note(*recorder.flows.Swap(&byStep), steps)
}

func newFlow(name flowName, steps []*flow.Step) *recordedFlow {
	slices.SortFunc(steps, func(a, b *flow.Step) int {
		return cmp.Or(rank(a)-rank(b), a.Part.Number-b.Part.Number, cmp.Compare(a.Name, b.Name), cmp.Compare(a.UID, b.UID))
	})
	first := steps[0]
	wants := first.Channel.History
	f := &recordedFlow{flowName: name, first: first, backlog: sidelog.Name(first, sidelog.History), keep: wants.Keep, data: wants.Data}
	if first.Workflow != nil {
		f.keep = cmp.Or(f.keep, flow.DefaultHistory)
		_, f.hasSink = first.Workflow.Targets[flow.LifecycleTarget]
		return f
	}
	if wants.Labels != "" {
		f.labels = strings.Split(wants.Labels, ",")
	}
	names := []string{}
	for _, s := range steps {
		if f.data && s.Subscriber != nil {
			f.tokens = append(f.tokens, address.TokensOf(s.Subscriber.URL)...)
		}
		if rank(s) < leaving && !s.Channel.Broker && !s.Part.Filter {
			names = append(names, s.StepName())
		}
	}
	text, _ := json.Marshal(map[string][]string{"steps": names}) // marshaling strings cannot fail
	f.definition, f.digest = string(text), scope.Of(string(text))
	return f
}

// leaving is the sort key of steps that are being removed. They come last.
const leaving = 2

// rank returns the sort key of a step. Steps at which events enter a flow come first, and steps that are being removed come last.
func rank(s *flow.Step) int {
	switch {
	case s.Channel.Closed || s.Removed() || s.Identity() == "": // an empty identity means that the step is removed and kept only for its events
		return leaving
	case !isEntrance(s) && !s.Channel.Broker:
		return 1
	}
	return 0
}

// isEntrance reports whether s gets the events that enter its flow, and no others.
func isEntrance(s *flow.Step) bool {
	return s.Part.Filter || !s.Part.Parallel && s.Part.Number == 0 && s.Channel.Trigger == nil
}

// flowOf returns the flow of a subscription, or nil if that flow is not recorded.
func (recorder *Recorder) flowOf(s *flow.Subscription) *recordedFlow {
	return (*recorder.flows.Load())[s.UID]
}

// keeps reports whether the runs of f are currently recorded in history. f may be nil.
func (recorder *Recorder) keeps(f *recordedFlow) bool {
	if f == nil || f.keep <= 0 {
		return false
	}
	_, err := recorder.store(f.namespace)
	return err == nil
}

// HasHistory reports whether the runs that pass through c are currently recorded in history.
func (recorder *Recorder) HasHistory(c *flow.Channel) bool {
	return slices.ContainsFunc(c.Subscriptions, func(s *flow.Subscription) bool { return recorder.keeps(recorder.flowOf(s)) })
}

// runName uniquely identifies a run of a flow. The field "entry" is our ID for the accepted event. One event can pass through the same flow
// several times, and the field "scope" tells those passes apart. For a Broker it is empty, so all passes count as one run.
type runName struct {
	flowName
	entry, scope string
}

func (f *recordedFlow) runOf(e *event.Event) runName {
	run := &flow.ContextIn(e).Run
	if f.kind == kindBroker {
		return runName{f.flowName, run.Entry, ""}
	}
	return runName{f.flowName, run.Entry, history.ShortScope(run.Scope)}
}

func (n runName) key() history.Key {
	key := history.Key{Namespace: n.namespace, Flow: n.name, Run: n.entry}
	if n.scope != "" {
		key.Run += "." + n.scope
	}
	return key
}

// branchOf returns the history.Entry.Branch of e at step s. The event that combines a Parallel's results has the branch "".
func (f *recordedFlow) branchOf(s *flow.Step, e *event.Event) string {
	switch {
	case f.kind == kindBroker:
		return s.Name + " " + history.ShortScope(flow.ContextIn(e).Run.Scope)
	case f.kind == kindChannel:
		return s.Name
	case f.kind == kindParallel && (s.Part.Filter || !s.IsJoined(e)):
		return cmp.Or(flow.WayOf(e).Branch, strconv.Itoa(s.Part.Number))
	}
	return ""
}
