package flow

import (
	"maps"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// Listen is a filter with which the runs of a Workflow wait for events of its Broker. The Broker stores such events in the
// inbox of the workflow's join: no Trigger is needed.
type Listen struct {
	// Filter and Attributes are the Text and Attributes of a workflow.Filter.
	Filter     string            `json:"filter"`
	Attributes map[string]string `json:"attributes,omitempty"`
	// Until is set if an edit has removed the filter from the definition: by then no run has it any more.
	Until time.Time `json:"until,omitzero"`
}

const (
	longestRun = 366 * 24 * time.Hour
	// mostRemovedListens bounds the work for each event, as well as the status of an object.
	mostRemovedListens = 64
)

// KeepListens returns the listens of a definition, and the listens of the workflow's former table that stored runs may still wait
// with. The source of a table has to keep the result for the next edit.
func KeepListens(defined, former []Listen, now time.Time) []Listen {
	var removed []Listen
	for _, l := range former {
		if l.Until.IsZero() {
			l.Until = now.Add(longestRun).Truncate(time.Second)
		}
		if l.Until.After(now) && !slices.ContainsFunc(defined, func(d Listen) bool { return d.Filter == l.Filter }) {
			removed = append(removed, l)
		}
	}
	return slices.Concat(defined, removed[:min(len(removed), mostRemovedListens)]) // the newest come first
}

// Replacing returns w with the listens that KeepListens keeps of a former Workflow.
func (w *Workflow) Replacing(former *Workflow, now time.Time) *Workflow {
	kept := *w
	kept.Listens = KeepListens(w.Listens, former.Listens, now)
	return &kept
}

// brokerFilter returns a filter that wants at least the events that the workflow listens to.
func (w *Workflow) brokerFilter() *filter.Filter {
	var alternatives []map[string]string
	for _, l := range w.Listens {
		if len(l.Attributes) == 0 {
			return nil
		}
		alternatives = append(alternatives, l.Attributes)
	}
	f, _ := filter.New(AnyOf(alternatives)) // nil, which wants all events, if the spec is beyond the limits of a Trigger
	return f
}

// AnyOf returns the filter for events that have all attributes of at least one alternative, as a workflow chooses them.
func AnyOf(alternatives []map[string]string) (spec filter.Spec) {
	for _, attributes := range alternatives {
		var all filter.Spec
		for _, name := range slices.Sorted(maps.Keys(attributes)) {
			all.All = append(all.All, filter.Spec{Exact: map[string]string{name: attributes[name]}, Patterns: !notation.IsLiteral(attributes[name])})
		}
		spec.Any = append(spec.Any, all)
	}
	return spec
}
