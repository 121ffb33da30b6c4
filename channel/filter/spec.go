package filter

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// Spec is a filter as written in a Trigger. An event must satisfy all fields. The zero value matches every event.
type Spec struct {
	// Attributes maps attribute names to required values. "" matches any value, but not a missing attribute.
	Attributes map[string]string `json:"attributes,omitempty"`
	// Exact, Prefix and Suffix map attribute names to the required value, prefix and suffix.
	Exact  map[string]string `json:"exact,omitempty"`
	Prefix map[string]string `json:"prefix,omitempty"`
	Suffix map[string]string `json:"suffix,omitempty"`
	// Patterns lets the values in Exact be regular expressions, as workflow filters require. An attribute passes if it equals the value or
	// fully matches it. Dots alone do not make a value a regular expression, so "com.example.order" stays literal.
	Patterns bool `json:"patterns,omitempty"`
	// All, Any and Not combine nested filters with AND, OR and NOT.
	All []Spec `json:"all,omitempty"`
	Any []Spec `json:"any,omitempty"`
	Not *Spec  `json:"not,omitempty"`
	// CESQL is an expression in the CloudEvents SQL Expression Language.
	CESQL string `json:"cesql,omitempty"`
	// ReplyKeys verifies the correlation ids of Knative's RequestReply; if nil, no id is valid. It is ignored in nested Specs.
	ReplyKeys *ReplyKeys `json:"-"`
}

// maxDepth limits the nesting depth of filters.
const maxDepth = 64

// maxExpression limits the length of a CESQL expression, in bytes. Compiling a longer one takes hundreds of megabytes, which the process
// needs for delivering events.
const maxExpression = 128 << 10

// compile returns the condition for s, or nil if s matches every event.
func (s *Spec) compile(depth int, keys *ReplyKeys) (condition, error) {
	if depth > maxDepth {
		return nil, fmt.Errorf("filters are more than %d deep within one another", maxDepth)
	}
	var all allOf
	if len(s.Attributes) > 0 {
		all = append(all, attributes(s.Attributes))
	}
	for _, m := range [...]struct {
		dialect string
		values  map[string]string
		as      func(value, want string) bool
	}{{"exact", s.Exact, equal}, {"prefix", s.Prefix, hasPrefix}, {"suffix", s.Suffix, hasSuffix}} {
		for _, name := range slices.Sorted(maps.Keys(m.values)) {
			if name == "" || m.values[name] == "" {
				return nil, fmt.Errorf("%s: want the name of an attribute and a value, got %q: %q", m.dialect, name, m.values[name])
			}
			c := &comparison{name: name, want: m.values[name], as: m.as}
			if m.dialect == "exact" && s.Patterns {
				if p, _ := notation.CompilePattern(c.want); p != nil { // a value that is not a pattern is compared literally
					c.as = func(value, _ string) bool { return p.Matches(value) }
				}
			}
			all = append(all, c)
		}
	}
	nested, err := s.compileNested(depth, keys)
	if err != nil {
		return nil, err
	}
	all = append(all, nested...)
	if n := len(s.CESQL); n > maxExpression {
		return nil, fmt.Errorf("cesql: the expression has %d bytes, want %d at most", n, maxExpression)
	} else if n > 0 {
		q, err := parseSQL(s.CESQL, keys)
		if err != nil {
			return nil, err
		}
		all = append(all, q)
	}
	switch len(all) {
	case 0:
		return nil, nil // every event passes
	case 1:
		return all[0], nil
	}
	return all, nil
}

// compileNested compiles All, Any and Not. Empty nested filters are ignored, as in Knative's own brokers.
func (s *Spec) compileNested(depth int, keys *ReplyKeys) (allOf, error) {
	all, err := compileList("all", s.All, depth, keys)
	if err != nil {
		return nil, err
	}
	either, err := compileList("any", s.Any, depth, keys)
	if err != nil {
		return nil, err
	}
	if len(either) > 0 {
		all = append(all, anyOf(either))
	}
	if s.Not != nil {
		c, err := s.Not.compile(depth+1, keys)
		if err != nil {
			return nil, fmt.Errorf("not: %w", err)
		}
		if c != nil {
			all = append(all, not{c})
		}
	}
	return all, nil
}

func compileList(dialect string, specs []Spec, depth int, keys *ReplyKeys) ([]condition, error) {
	var errs []error
	var out []condition
	for i := range specs {
		c, err := specs[i].compile(depth+1, keys)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s[%d]: %w", dialect, i, err))
		}
		if c != nil {
			out = append(out, c)
		}
	}
	return out, errors.Join(errs...)
}
