package filter

import "github.com/sidestep-dev/sidestep/channel/event"

// Index efficiently finds the Filters that match an event. It is immutable.
type Index struct {
	// filters is keyed by required type and source; "" stands for any.
	filters map[required][]numbered
}

type required struct{ eventType, source string }

type numbered struct {
	*Filter
	number int
}

// NewIndex builds an Index. Filters are identified by their index in the slice. A nil Filter matches every event.
func NewIndex(filters []*Filter) *Index {
	x := &Index{filters: make(map[required][]numbered)}
	for i, f := range filters {
		var r required
		if f != nil {
			r = required{f.eventType, f.source}
		}
		x.filters[r] = append(x.filters[r], numbered{f, i})
	}
	return x
}

// Match calls the given function with the index of each filter that matches e, in no particular order.
func (x *Index) Match(e *event.Event, found func(index int)) {
	s := subject{Event: e}
	for _, r := range [...]required{{e.Type, e.Source}, {e.Type, ""}, {"", e.Source}, {"", ""}} {
		for _, f := range x.filters[r] {
			if f.Filter == nil || f.condition == nil || f.condition.match(&s) {
				found(f.number)
			}
		}
	}
}
