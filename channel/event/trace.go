package event

import (
	bits "encoding/binary"
	"encoding/hex"
	"slices"
)

// Names of transport headers: W3C Trace Context and Baggage.
const (
	traceParent = "traceparent"
	traceState  = "tracestate"
	baggage     = "baggage"
)

// Trace is the trace context in a traceparent header (W3C Trace Context, level 1, section 3.2).
type Trace struct {
	TraceID [16]byte
	SpanID  [8]byte
	// Flags holds the trace flags. Bit 0 means that the trace is sampled.
	Flags byte
}

// Sampled reports whether the trace is recorded.
func (t Trace) Sampled() bool { return t.Flags&1 != 0 }

// Next derives the trace context for the call to the next step within the same pod. It is deterministic, because two processes
// must get the same span ID: the sidecar that calls the step, and the dispatcher that later records the span.
func (t Trace) Next() Trace {
	// Derive the new span ID with splitmix64.
	x := bits.BigEndian.Uint64(t.SpanID[:]) + 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	x ^= x >> 31
	bits.BigEndian.PutUint64(t.SpanID[:], max(x, 1)) // 0 is not a valid span ID
	return t
}

// String returns the value of the traceparent header.
func (t Trace) String() string {
	b := make([]byte, 0, 55)
	b = hex.AppendEncode(append(b, "00-"...), t.TraceID[:])
	b = hex.AppendEncode(append(b, '-'), t.SpanID[:])
	return string(hex.AppendEncode(append(b, '-'), []byte{t.Flags}))
}

// Trace returns the trace context in e's transport headers, or else in its attributes (the
// extension for distributed tracing). It returns false if there is no valid context.
func (e *Event) Trace() (Trace, bool) {
	for i := range e.Transport {
		if e.Transport[i].Name == traceParent {
			return parseTrace(e.Transport[i].Value)
		}
	}
	return parseTrace(e.Get(traceParent))
}

// parseTrace parses a traceparent. For later versions it reads only the fields of version 0, as the specification requires.
func parseTrace(s string) (t Trace, ok bool) {
	if len(s) < 55 || s[2] != '-' || s[35] != '-' || s[52] != '-' {
		return t, false
	}
	var version, flags [1]byte
	if !fromHex(version[:], s[:2]) || !fromHex(t.TraceID[:], s[3:35]) ||
		!fromHex(t.SpanID[:], s[36:52]) || !fromHex(flags[:], s[53:55]) {
		return t, false
	}
	t.Flags = flags[0]
	switch {
	case version[0] == 0xff, version[0] == 0 && len(s) > 55, len(s) > 55 && s[55] != '-',
		t.TraceID == [16]byte{}, t.SpanID == [8]byte{}:
		return t, false
	}
	return t, true
}

// fromHex decodes s into dst. Only lower-case digits are allowed.
func fromHex(dst []byte, s string) bool {
	for i := range len(s) {
		if s[i] >= 'A' && s[i] <= 'F' {
			return false
		}
	}
	_, err := hex.Decode(dst, []byte(s))
	return err == nil
}

// WithTrace returns a shallow copy of e whose traceparent header is t.
func (e *Event) WithTrace(t Trace) *Event {
	c := *e
	c.Transport = make([]Attribute, 0, len(e.Transport)+1)
	c.Transport = append(c.Transport, Attribute{traceParent, t.String()})
	for _, a := range e.Transport {
		if a.Name != traceParent {
			c.Transport = append(c.Transport, a)
		}
	}
	return &c
}

// dropLostState removes e's tracestate header if e has no valid traceparent. Such an event starts a new trace, and the state belongs to the
// old one. e must not be shared yet.
func (e *Event) dropLostState() {
	state, parent := false, ""
	for i := range e.Transport {
		switch e.Transport[i].Name {
		case traceState:
			state = true
		case traceParent:
			parent = e.Transport[i].Value
		}
	}
	if !state {
		return
	}
	if _, ok := parseTrace(parent); ok {
		return
	}
	e.Transport = slices.DeleteFunc(e.Transport, func(a Attribute) bool { return a.Name == traceState })
}

// Continue copies the trace headers of a request (from) to its reply (e), because most steps do not propagate them. It does
// nothing if e has its own traceparent. e must not be shared yet.
func (e *Event) Continue(from *Event) {
	if len(from.Transport) == 0 || hasHeader(e.Transport, traceParent) {
		return
	}
	own := e.Transport // check against e's original headers only, so that a repeated header is copied with all its values
	for _, a := range from.Transport {
		switch a.Name {
		case traceParent, traceState, baggage:
			if !hasHeader(own, a.Name) && len(e.Transport) < MaxAttributes {
				e.Transport = append(e.Transport, a)
			}
		}
	}
}

func hasHeader(headers []Attribute, name string) bool {
	return slices.ContainsFunc(headers, func(a Attribute) bool { return a.Name == name })
}
