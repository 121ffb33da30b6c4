package flow

import (
	"maps"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// Listen is a filter for the Broker events that a Workflow's runs can wait for. The Broker stores matching events for the
// workflow directly, so no Trigger is needed.
type Listen struct {
	// Filter and Attributes are the Text and Attributes of a workflow.Filter.
	Filter     string            `json:"filter"`
	Attributes map[string]string `json:"attributes,omitempty"`
	// Until is when a filter that was removed from the workflow expires. Older runs may need it until then. It is zero for a current
	// filter.
	Until time.Time `json:"until,omitzero"`
}

const (
	longestRun = 366 * 24 * time.Hour
	// Unfinished runs may still need event filters that were removed from their workflow. maxRemovedListens limits how many we keep,
	// because each costs time per event and space in the Kubernetes status.
	maxRemovedListens = 64
)

// KeepListens returns a workflow's current event filters, plus the removed filters that unfinished runs may still wait on. Save the
// result, and pass it as the second argument when the workflow next changes.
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
	return slices.Concat(defined, removed[:min(len(removed), maxRemovedListens)]) // removed is newest first, so this drops the oldest
}

// Replacing is for a workflow update. It returns a copy of w, plus the former version's event filters that unfinished runs may need.
func (w *Workflow) Replacing(former *Workflow, now time.Time) *Workflow {
	kept := *w
	kept.Listens = KeepListens(w.Listens, former.Listens, now)
	return &kept
}

// brokerFilter returns a filter that matches at least the events that the workflow listens for.
func (w *Workflow) brokerFilter() *filter.Filter {
	var alternatives []map[string]string
	for _, l := range w.Listens {
		if len(l.Attributes) == 0 {
			return nil
		}
		alternatives = append(alternatives, l.Attributes)
	}
	f, _ := filter.New(AnyOf(alternatives)) // if the spec exceeds a Trigger's limits, f is nil and matches all events
	return f
}

// AnyOf returns a filter for events that match all attributes of at least one alternative. Values may be patterns, as in a workflow.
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
