package filter

import (
	"maps"
	"slices"
	"strings"
)

// String returns a readable form of the filter, such as "type=order, source=/shop/*", or "" if it matches every event.
func (f *Filter) String() string {
	if f == nil {
		return ""
	}
	return strings.Join(f.spec.words(), ", ")
}

func (s *Spec) words() (all []string) {
	for _, m := range []struct {
		values        map[string]string
		before, after string
	}{{s.Attributes, "", ""}, {s.Exact, "", ""}, {s.Prefix, "", "*"}, {s.Suffix, "*", ""}} {
		for _, name := range slices.Sorted(maps.Keys(m.values)) {
			value := m.values[name]
			if value == "" {
				value = "*"
			}
			all = append(all, name+"="+m.before+value+m.after)
		}
	}
	for i := range s.All {
		all = append(all, s.All[i].words()...)
	}
	var either []string
	for i := range s.Any {
		if one := s.Any[i].words(); len(one) > 0 {
			either = append(either, strings.Join(one, " and "))
		}
	}
	if len(either) > 0 {
		all = append(all, strings.Join(either, " or "))
	}
	if s.Not != nil {
		if not := s.Not.words(); len(not) > 0 {
			all = append(all, "not ("+strings.Join(not, ", ")+")")
		}
	}
	if s.CESQL != "" {
		all = append(all, s.CESQL)
	}
	return all
}
