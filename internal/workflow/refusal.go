package workflow

import (
	"bytes"
	"strconv"
	"strings"
)

// Refusal is the answer behind an error, for a catch alone. It is stored with the run in a field that earlier releases ignore.
type Refusal struct {
	Body   string            `json:"body,omitempty"`
	Header map[string]string `json:"header,omitempty"`
}

// MaxRefusal bounds the body of a Refusal, in bytes.
const MaxRefusal = 64 << 10

// refusal returns the error of an answer whose status is above highest, or nil.
func (o *Outcome) refusal(highest int) error {
	if o.Status <= highest {
		return nil
	}
	text := bytes.TrimPrefix(o.UTF8(), []byte("\ufeff"))
	start := func(most int) string { return strings.TrimSpace(string(text[:min(len(text), most)])) }
	fault := newError(standardTypes+"communication", o.Status, "Answered "+strconv.Itoa(o.Status), "%s", start(maxDetail))
	fault.Refusal = &Refusal{Body: strings.Clone(strings.ToValidUTF8(start(MaxRefusal), "")), Header: map[string]string{}}
	for name, value := range o.Header {
		if name != "set-cookie" { // many a catch passes all of its error on, and this may be a session
			fault.Refusal.Header[strings.ToValidUTF8(name, "")] = strings.ToValidUTF8(value, "\ufffd")
		}
	}
	return fault
}

// refusalMemory returns the bytes that the error's Refusal takes. e may be nil.
func (e *Error) refusalMemory() int {
	if e == nil || e.Refusal == nil {
		return 0
	}
	memory := len(e.Refusal.Body) + objectBytes(len(e.Refusal.Header))
	for name, value := range e.Refusal.Header {
		memory += len(name) + len(value)
	}
	return memory
}

// refusalMemory returns the bytes of all refusals that the run holds. They have a bound of their own beside the run's data, so
// that many error pages at once fail no run that catches them.
func (r *Run) refusalMemory() (memory int) {
	r.state.Root.walk(func(f *frame) { memory += f.Failure.refusalMemory() + f.Caught.refusalMemory() })
	return memory
}
