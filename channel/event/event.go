package event

import "slices"

// Event is a CloudEvent in memory, with attributes as in binary mode and data as opaque bytes. It must not be modified once it
// has been passed on, because the engine, delivery retries and dead letters share it.
type Event struct {
	// The required attributes; never empty in an Event that was decoded.
	// SpecVersion is "1.0" or "0.3".
	SpecVersion, ID, Source, Type string
	// DataContentType is the datacontenttype attribute, "" when absent.
	DataContentType string
	// Attributes holds the remaining optional and extension attributes, in the order received. Names are unique and in lower
	// case. Values are unescaped, in the canonical string form of the CloudEvents type system.
	Attributes []Attribute
	// Transport holds the HTTP headers that are forwarded along with the event, with lower-case names: traceparent, tracestate,
	// baggage, x-request-id, knative-* and x-b3-*.
	Transport []Attribute
	// Data is the payload, nil when there is none, or when it is not in memory.
	Data []byte
	// Payload gives access to data that is not in memory. For any other event, Payload is nil.
	Payload Payload
	// rare holds the fields that most events do not need, or is nil. Copies of the event share it, so it does not change after
	// decoding.
	rare *rare
}

type rare struct {
	encoding string
	// literals is a comma-separated list of the attributes that arrived as JSON numbers or booleans, so that they can be written
	// without quotes again.
	literals string
	context  any // see Context
}

// ContentEncoding returns the HTTP Content-Encoding of the data, or "" if there is none. An event with encoded data must be sent
// in binary mode, because the JSON format cannot express the encoding.
func (e *Event) ContentEncoding() string {
	if e.rare == nil {
		return ""
	}
	return e.rare.encoding
}

// Decoded returns a copy of e without a ContentEncoding. The decoded data is given either in memory or as a Payload.
func (e *Event) Decoded(data []byte, p Payload) *Event {
	c := e.withOwnRare()
	c.rare.encoding, c.Data, c.Payload = "", data, p
	return c
}

func (e *Event) literals() string {
	if e.rare == nil {
		return ""
	}
	return e.rare.literals
}

// uncommon returns e.rare for writing, allocating it if needed. Use it only while e is being decoded.
func (e *Event) uncommon() *rare {
	if e.rare == nil {
		e.rare = new(rare)
	}
	return e.rare
}

// Size returns the size of the data in bytes, in memory or not.
func (e *Event) Size() int64 {
	if e.Payload != nil {
		return e.Payload.Size()
	}
	return int64(len(e.Data))
}

// Attribute is a name and a value.
type Attribute struct{ Name, Value string }

// Get returns the optional or extension attribute of that name, or "".
func (e *Event) Get(name string) string {
	for i := range e.Attributes {
		if e.Attributes[i].Name == name {
			return e.Attributes[i].Value
		}
	}
	return ""
}

// With returns a copy with the given extension attributes, which replace attributes of the same
// name. Data, Payload and Transport are shared with e.
func (e *Event) With(attrs ...Attribute) *Event {
	c := *e
	c.Attributes = make([]Attribute, 0, len(e.Attributes)+len(attrs))
next:
	for _, a := range e.Attributes {
		for i := range attrs {
			if attrs[i].Name == a.Name {
				continue next
			}
		}
		c.Attributes = append(c.Attributes, a)
	}
	c.Attributes = append(c.Attributes, attrs...)
	return &c
}

// Drop returns a copy of e without the named extension attribute, or e itself if the attribute is absent.
func (e *Event) Drop(name string) *Event {
	if e.Get(name) == "" {
		return e
	}
	return e.Without(name)
}

// Without returns a shallow copy of e without the named extension attributes.
func (e *Event) Without(names ...string) *Event {
	c := *e
	c.Attributes = make([]Attribute, 0, len(e.Attributes))
	for _, a := range e.Attributes {
		if !slices.Contains(names, a.Name) {
			c.Attributes = append(c.Attributes, a)
		}
	}
	return &c
}
