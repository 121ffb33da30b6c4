package filter

import (
	"maps"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/filter/plain"
)

// Plain converts f to a list of simple conditions that must all hold, so that a program without CESQL can evaluate the filter. It returns
// false if f cannot be expressed that way, or needs too many conditions.
func (f *Filter) Plain() (conditions []plain.Condition, ok bool) {
	if f == nil {
		return nil, true
	}
	conditions, ok = f.spec.plain(nil)
	size := 0
	for i := range conditions {
		size += len(conditions[i].Name) + len(conditions[i].Value)
	}
	return conditions, ok && len(conditions) <= plain.MaxConditions && size <= plain.MaxBytes
}

// plain converts s to simple conditions, and appends them to the slice. ok is false if s cannot be converted.
func (s *Spec) plain(to []plain.Condition) (_ []plain.Condition, ok bool) {
	if s.CESQL != "" || len(s.Any) > 0 || s.Patterns {
		return to, false
	}
	for _, name := range slices.Sorted(maps.Keys(s.Attributes)) {
		c := plain.Condition{Name: name, Kind: plain.Exact, Value: s.Attributes[name]}
		if c.Value == "" {
			c.Kind = plain.Present
		}
		to = append(to, c)
	}
	for _, m := range [...]struct {
		kind   plain.Kind
		values map[string]string
	}{{plain.Exact, s.Exact}, {plain.Prefix, s.Prefix}, {plain.Suffix, s.Suffix}} {
		for _, name := range slices.Sorted(maps.Keys(m.values)) {
			to = append(to, plain.Condition{Name: name, Kind: m.kind, Value: m.values[name]})
		}
	}
	for i := range s.All {
		if to, ok = s.All[i].plain(to); !ok {
			return to, false
		}
	}
	if s.Not == nil {
		return to, true
	}
	inner, ok := s.Not.plain(nil)
	switch {
	case !ok || len(inner) > 1: // give up: negating several conditions needs an OR, and the result can only express AND
		return to, false
	case len(inner) == 1:
		inner[0].Not = !inner[0].Not
	}
	return append(to, inner...), true
}

// Alone reports, for each Filter, whether no other Filter can match the same events. It judges only by event type and source, so false
// means "not sure".
func (x *Index) Alone() []bool {
	n, byType := 0, make(map[string]map[string]int) // number of Filters by type and source
	for r, filters := range x.filters {
		if byType[r.eventType] == nil {
			byType[r.eventType] = make(map[string]int)
		}
		byType[r.eventType][r.source] += len(filters)
		n += len(filters)
	}
	alone := make([]bool, n)
	for r, filters := range x.filters {
		alone[filters[0].number] = r.eventType != "" && rivals(byType[r.eventType], r.source)+rivals(byType[""], r.source) == 1
	}
	return alone
}

// rivals counts the Filters that may match an event from the given source. The map says how many Filters require each source. In both
// arguments, "" means any source.
func rivals(bySource map[string]int, source string) (n int) {
	if source != "" {
		return bySource[source] + bySource[""]
	}
	for _, some := range bySource {
		n += some
	}
	return n
}
