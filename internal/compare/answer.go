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
	// Status is the HTTP status; 0: there was no answer.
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
	valueless         // its place, but not the values
	private           // nothing, as the place has its name from the data
)

// difference is a place where two answers differ, with the two values.
type difference struct {
	at           string
	step, shadow string
	privacy      privacy
}

// mostFound bounds the differences of two answers that are listed.
const mostFound = 8

// differences returns nil if the answers are the same, apart from fields that differ each time.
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
		if was != is && len(found) < mostFound {
			found = append(found, difference{at, cut(cmp.Or(was, nothing), mostText), cut(cmp.Or(is, nothing), mostText), p})
		}
	}
	add("type", a.Type, b.Type, public)
	add("source", a.Source, b.Source, public)
	add("datacontenttype", mediaType(a), mediaType(b), public)
	for i := range a.Attributes {
		if name := a.Attributes[i].Name; !varies(name) {
			add(cut("attribute "+name, mostPlace), a.Attributes[i].Value, b.Get(name), valueless)
		}
	}
	for i := range b.Attributes {
		if name := b.Attributes[i].Name; !varies(name) && a.Get(name) == "" {
			add(cut("attribute "+name, mostPlace), "", b.Attributes[i].Value, valueless)
		}
	}
	return append(found, inData(a, b)...)
}

// kind describes an answer: "an event", or else the reason why it has none.
func (a *Answer) kind() string {
	switch {
	case a.Event != nil:
		return "an event"
	case a.Problem != "" && a.Status != 0:
		return "unusable: " + cut(a.Problem, mostText)
	}
	return "no event"
}

// varies reports whether an attribute is another one each time by its nature. id is no part of
// event.Event.Attributes.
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

// Limits on the users' text that is kept, in bytes.
const (
	mostPlace = 120
	mostText  = 120
)

const nothing = "nothing"

// cut returns the beginning of a text, of n bytes at most.
func cut(s string, n int) string {
	if len(s) <= n {
		return s
	}
	n -= len(ellipsis)
	for n > 0 && s[n]&0xc0 == 0x80 { // within a character
		n--
	}
	return s[:n] + ellipsis
}

const ellipsis = "…"

func bytesOf(e *event.Event) string { return fmt.Sprintf("%d bytes", e.Size()) }
