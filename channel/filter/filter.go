package filter

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/filter/plain"
)

// Filter is the compiled filter of one Trigger. A nil Filter matches all events.
type Filter struct {
	spec Spec
	// condition is nil if all events pass.
	condition condition
	// eventType and source are the values that an event must have to pass; "" allows any.
	eventType, source string
}

// New compiles a Spec, which must not be changed afterwards. Errors name the faulty part.
func New(s Spec) (*Filter, error) {
	c, err := s.compile(0, s.ReplyKeys)
	if err != nil {
		return nil, err
	}
	f := &Filter{spec: s, condition: c}
	f.eventType, f.source = s.required("type"), s.required("source")
	return f, nil
}

// Match reports whether e passes the filter.
func (f *Filter) Match(e *event.Event) bool {
	return f == nil || f.condition == nil || f.condition.match(&subject{Event: e})
}

// MarshalJSON writes the Spec.
func (f *Filter) MarshalJSON() ([]byte, error) { return json.Marshal(&f.spec) }

// UnmarshalJSON compiles a Spec.
func (f *Filter) UnmarshalJSON(b []byte) error {
	var s Spec
	if err := json.Unmarshal(b, &s); err != nil {
		return err
	}
	compiled, err := New(s)
	if err != nil {
		return fmt.Errorf("read filter: %w", err)
	}
	*f = *compiled
	return nil
}

// required returns the exact value that s requires for an attribute, or "" if it does not require a single value.
func (s *Spec) required(name string) string {
	if v := s.Exact[name]; v != "" && !s.Patterns {
		return v
	}
	if v := s.Attributes[name]; v != "" {
		return v
	}
	for i := range s.All {
		if v := s.All[i].required(name); v != "" {
			return v
		}
	}
	return ""
}

// subject is the event that conditions are evaluated against.
type subject struct {
	*event.Event
	sql *sqlEvent // created on first use by a SQL expression
}

// attribute returns the value of an attribute, "" if the event does not have it.
func (s *subject) attribute(name string) string { return plain.Attribute(s.Event, name) }

// condition is one part of a compiled filter.
type condition interface{ match(s *subject) bool }

// comparison is a condition that compares one attribute with an expected value.
type comparison struct {
	name, want string
	as         func(value, want string) bool
}

func (c *comparison) match(s *subject) bool { return c.as(s.attribute(c.name), c.want) }

func equal(value, want string) bool     { return value == want }
func hasPrefix(value, want string) bool { return strings.HasPrefix(value, want) }
func hasSuffix(value, want string) bool { return strings.HasSuffix(value, want) }

// attributes is a Trigger's filter.attributes.
type attributes map[string]string

func (a attributes) match(s *subject) bool {
	for name, want := range a {
		if value := s.attribute(name); value == "" || want != "" && value != want {
			return false
		}
	}
	return true
}

type allOf []condition

func (all allOf) match(s *subject) bool {
	for _, c := range all {
		if !c.match(s) {
			return false
		}
	}
	return true
}

type anyOf []condition

func (either anyOf) match(s *subject) bool {
	for _, c := range either {
		if c.match(s) {
			return true
		}
	}
	return false
}

type not struct{ condition }

func (n not) match(s *subject) bool { return !n.condition.match(s) }
