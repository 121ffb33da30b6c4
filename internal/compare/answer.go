package compare

import (
	"cmp"
	"fmt"
	"mime"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// Answer is a step's response to an event.
type Answer struct {
	// Status is the HTTP status, or 0 if there was no response.
	Status int
	// Event is nil if the step answered without one.
	Event *event.Event
	// Problem is why there is no answer, or why the answer is unusable.
	Problem string
	Took    time.Duration
}

// privacy says how much of a difference a viewer without access to payloads may see.
type privacy uint8

const (
	public    privacy = iota
	valueless         // the path is visible, but not the values
	private           // nothing is visible, because the path itself comes from the data
)

// difference is a path at which two answers differ, with both values.
type difference struct {
	at           string
	step, shadow string
	privacy      privacy
}

// maxDifferences limits how many differences are listed for one pair of answers.
const maxDifferences = 8

// differences lists where two answers differ. It ignores the fields that change on every call, such as id and time.
func differences(step, shadow *Answer) []difference {
	if step.Status/100 != shadow.Status/100 {
		return []difference{{at: "status", step: strconv.Itoa(step.Status), shadow: strconv.Itoa(shadow.Status)}}
	}
	a, b := step.Event, shadow.Event
	if a == nil || b == nil {
		if was, is := step.kind(), shadow.kind(); was != is {
			return []difference{{at: "answer", step: was, shadow: is}}
		}
		return nil
	}
	var found []difference
	add := func(at, was, is string, p privacy) {
		if was != is && len(found) < maxDifferences {
			found = append(found, difference{at, cut(cmp.Or(was, nothing), maxText), cut(cmp.Or(is, nothing), maxText), p})
		}
	}
	add("type", a.Type, b.Type, public)
	add("source", a.Source, b.Source, public)
	add("datacontenttype", mediaType(a), mediaType(b), public)
	for i := range a.Attributes {
		if name := a.Attributes[i].Name; !varies(name) {
			add(cut("attribute "+name, maxPathLength), a.Attributes[i].Value, b.Get(name), valueless)
		}
	}
	for i := range b.Attributes {
		if name := b.Attributes[i].Name; !varies(name) && a.Get(name) == "" {
			add(cut("attribute "+name, maxPathLength), "", b.Attributes[i].Value, valueless)
		}
	}
	return append(found, inData(a, b)...)
}

// kind says, for a report, whether the answer is an event, has no event, or is unusable.
func (a *Answer) kind() string {
	switch {
	case a.Event != nil:
		return "an event"
	case a.Problem != "" && a.Status != 0:
		return "unusable: " + cut(a.Problem, maxText)
	}
	return "no event"
}

// varies reports whether an attribute is expected to differ on every call. The event id differs too, but is never in Event.Attributes.
func varies(name string) bool {
	switch name {
	case "time", "traceparent", "tracestate", "deliverat", "dataref":
		return true
	}
	return false
}

func mediaType(e *event.Event) string {
	if kind, _, err := mime.ParseMediaType(e.DataContentType); err == nil {
		return kind
	}
	return e.DataContentType
}

// Limits on the length of the paths and values in a report, in bytes.
const (
	maxPathLength = 120
	maxText       = 120
)

const nothing = "nothing"

// cut returns the beginning of a text, of n bytes at most.
func cut(s string, n int) string {
	if len(s) <= n {
		return s
	}
	n -= len(ellipsis)
	for n > 0 && s[n]&0xc0 == 0x80 { // do not cut inside a UTF-8 sequence
		n--
	}
	return s[:n] + ellipsis
}

const ellipsis = "…"

func bytesOf(e *event.Event) string { return fmt.Sprintf("%d bytes", e.Size()) }
