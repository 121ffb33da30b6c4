package workflow

import (
	"bytes"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// MaxRefusal bounds the body of a Refusal, in bytes.
const MaxRefusal = 64 << 10

// refusal returns an error if the response status is above the given maximum, and nil otherwise.
func (o *Outcome) refusal(highest int) error {
	if o.Status <= highest {
		return nil
	}
	text := bytes.TrimPrefix(o.UTF8(), []byte("\ufeff"))
	start := func(maxBytes int) string { return strings.TrimSpace(string(text[:min(len(text), maxBytes)])) }
	fault := faults.New(faults.StandardTypes+"communication", o.Status, "Answered "+strconv.Itoa(o.Status), "%s", start(faults.MaxDetail))
	fault.Refusal = &faults.Refusal{Body: strings.Clone(strings.ToValidUTF8(start(MaxRefusal), "")), Header: map[string]string{}}
	for name, value := range o.Header {
		if name != "set-cookie" { // leave out cookies: they may hold a session, and catches often forward the whole error
			fault.Refusal.Header[strings.ToValidUTF8(name, "")] = strings.ToValidUTF8(value, "\ufffd")
		}
	}
	return fault
}

// refusalMemory returns the bytes that the error's Refusal takes. e may be nil.
func refusalMemory(e *Error) int {
	if e == nil || e.Refusal == nil {
		return 0
	}
	memory := len(e.Refusal.Body) + values.ObjectBytes(len(e.Refusal.Header))
	for name, value := range e.Refusal.Header {
		memory += len(name) + len(value)
	}
	return memory
}

// refusalMemory returns the bytes of all error responses that the run holds. They are limited separately from the run's data, so
// that a run that catches many large error pages at once does not fail.
func (r *Run) refusalMemory() (memory int) {
	r.state.Root.walk(func(f *frame) { memory += refusalMemory(f.Failure) + refusalMemory(f.Caught) })
	return memory
}
