package event

import (
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// The extension attributes with which a sender delays the delivery of an event:
//
//	deliverafter: PT10M                 relative to the event's arrival; converted to deliverat
//	deliverat: 2026-01-02T03:04:05Z
const (
	deliverAfter = "deliverafter"
	deliverAt    = "deliverat"
)

// MaxDelay is the longest time for which a delivery can be put off.
const MaxDelay = 366 * 24 * time.Hour

// maxClockSkew is the tolerated difference between the clocks of two dispatchers.
const maxClockSkew = time.Minute

// DeliverAt returns the event's requested delivery time, or the zero time if it has none.
func (e *Event) DeliverAt() time.Time {
	for i := range e.Attributes {
		if e.Attributes[i].Name == deliverAt {
			t, _ := time.Parse(time.RFC3339Nano, e.Attributes[i].Value)
			return t
		}
	}
	return time.Time{}
}

// schedule validates the attributes that delay an event, and converts deliverafter (a duration from now) to deliverat (a time).
//
// Setting both is normally an error. But a step may copy an old deliverat from its input, and add deliverafter to ask for a new delay. So a
// deliverat in the past is simply replaced.
func (e *Event) schedule() error {
	at, after := e.index(deliverAt), e.index(deliverAfter)
	if at < 0 && after < 0 {
		return nil
	}
	latest := time.Now().Add(MaxDelay)
	if at >= 0 && e.Attributes[at].Value != "" {
		a := &e.Attributes[at]
		a.Value = strings.ToUpper(a.Value) // Go's parser wants T and Z in capitals
		due, err := time.Parse(time.RFC3339Nano, a.Value)
		switch {
		case err != nil:
			return invalid("attribute %s %.64q: want a timestamp as in RFC 3339, such as 2026-01-02T03:04:05Z", deliverAt, a.Value)
		case due.After(latest):
			return invalid("attribute %s: want a time within %d days", deliverAt, int(MaxDelay.Hours()/24))
		case after >= 0 && e.Attributes[after].Value != "" && time.Until(due) > maxClockSkew:
			return invalid("both %s and %s are given: want one of them", deliverAfter, deliverAt)
		}
	}
	if after < 0 || e.Attributes[after].Value == "" {
		return nil
	}
	a := &e.Attributes[after]
	d, err := notation.ParseDuration(a.Value)
	if err != nil || d < 0 {
		return invalid("attribute %s %.64q: want a duration such as PT10M or 10m", deliverAfter, a.Value)
	}
	if d > MaxDelay {
		return invalid("attribute %s: want a time within %d days", deliverAfter, int(MaxDelay.Hours()/24))
	}
	a.Name, a.Value = deliverAt, latest.Add(d-MaxDelay).UTC().Format(time.RFC3339Nano)
	if at >= 0 {
		e.Attributes = slices.Delete(e.Attributes, at, at+1)
	}
	return nil
}

// index returns the position of an attribute in e.Attributes, or -1.
func (e *Event) index(name string) int {
	return slices.IndexFunc(e.Attributes, func(a Attribute) bool { return a.Name == name })
}
