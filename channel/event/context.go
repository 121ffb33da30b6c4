package event

import (
	"slices"
	"strings"
)

// Context returns the value that WithContext has attached to the event, or nil. It is no part of the
// CloudEvent: steps do not see it.
func (e *Event) Context() any {
	if e.rare == nil {
		return nil
	}
	return e.rare.context
}

// WithContext returns a copy of e that has the value attached. Copies of that copy have it, too.
func (e *Event) WithContext(context any) *Event {
	c := e.withOwnRare()
	c.rare.context = context
	return c
}

// SetContext is WithContext for an event that is still being decoded.
func (e *Event) SetContext(context any) { e.uncommon().context = context }

// TakeContextOf gives e, an answer that is not shared yet, the value of another event where that is free. WithContextOf
// then needs no copy.
func (e *Event) TakeContextOf(other *Event) {
	if e.rare == nil && other.ContentEncoding() == "" && other.literals() == "" {
		e.rare = other.rare
	}
}

// WithContextOf returns e with the value that is attached to another event; e itself if it has that value already.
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

// Inherit returns e with each of the named attributes that e lacks and from has. The names have commas between
// them. It returns e itself if there is none to add.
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

// withOwnRare returns a copy of e whose field rare may be written.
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
