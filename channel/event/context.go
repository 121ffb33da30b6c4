package event

import (
	"slices"
	"strings"
)

// Context returns the value attached with WithContext, or nil. The value is not part of the CloudEvent, so steps do not see it.
func (e *Event) Context() any {
	if e.rare == nil {
		return nil
	}
	return e.rare.context
}

// WithContext returns a copy of e with the value attached. Further copies inherit the value.
func (e *Event) WithContext(context any) *Event {
	c := e.withOwnRare()
	c.rare.context = context
	return c
}

// SetContext is like WithContext, but modifies e. Use it only while the event is being decoded.
func (e *Event) SetContext(context any) { e.uncommon().context = context }

// TakeContextOf saves a later e.WithContextOf(other) from copying e, by setting e's Context in place now. It does nothing if that would
// allocate. e must not be shared yet.
func (e *Event) TakeContextOf(other *Event) {
	if e.rare == nil && other.ContentEncoding() == "" && other.literals() == "" {
		e.rare = other.rare
	}
}

// WithContextOf returns a copy of e that has the other event's Context. If the two already share a Context, it returns e itself.
func (e *Event) WithContextOf(other *Event) *Event {
	switch {
	case e.rare == other.rare:
		return e
	case e.rare != nil || other.ContentEncoding() != "" || other.literals() != "":
		return e.WithContext(other.Context())
	}
	c := *e
	c.rare = other.rare
	return &c
}

// Inherit returns a copy of e in which missing attributes are filled in from another event. names is a comma-separated list of
// the attributes to consider. If there is nothing to add, it returns e itself.
func (e *Event) Inherit(from *Event, names string) *Event {
	var missing []Attribute
	var literals []string
	for name := range strings.SplitSeq(names, ",") {
		i := from.index(name)
		if i < 0 || e.index(name) >= 0 || slices.Contains(missing, from.Attributes[i]) {
			continue
		}
		missing = append(missing, from.Attributes[i])
		if from.literal(&from.Attributes[i]) {
			literals = append(literals, name)
		}
	}
	if len(missing) == 0 {
		return e
	}
	if len(literals) > 0 {
		e = e.withOwnRare()
		e.rare.literals = strings.TrimPrefix(e.rare.literals+","+strings.Join(literals, ","), ",")
	}
	c := *e
	c.Attributes = slices.Concat(e.Attributes, missing)
	return &c
}

// withOwnRare returns a copy of e with its own copy of e.rare, which the caller may modify.
func (e *Event) withOwnRare() *Event {
	both := &struct {
		event Event
		rare  rare
	}{event: *e}
	if e.rare != nil {
		both.rare = *e.rare
	}
	both.event.rare = &both.rare
	return &both.event
}
