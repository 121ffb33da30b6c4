package wire

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"
)

// Limits restricts one request. It is not signed, because it cannot make a sidecar do more than the signed routing slip and the sidecar's
// own configuration allow.
type Limits struct {
	// Start is the index of the first step to run.
	Start int
	// Steps is the number of steps to run; 0 means all remaining steps.
	Steps int
	// Room is the maximum event.RecordSize of an event between two steps; 0 means no limit. A larger event stops the chain.
	Room int
	// SpillAfter is how long to wait for a slot at any step but the first, before returning the event to the dispatcher. It has
	// microsecond precision. With NoLimit, only the sidecar's own limit applies.
	SpillAfter time.Duration
	// Wait is how long to wait for a slot at the first step, with microsecond precision and within the sidecar's own limit. It is
	// set for an event that another busy pod has returned. If zero, the sidecar answers Busy instead of waiting.
	Wait time.Duration
	// Budget is the running time after which the chain stops before its next step, for a checkpoint. It has microsecond
	// precision, and excludes time spent transferring large data. NoLimit disables checkpoints.
	Budget time.Duration
	// Traced means that the first step gets the event's trace context, and each later step's context is derived with
	// event.Trace.Next. Otherwise each step gets the context that its input event carries.
	Traced bool
	// Stepwise disables streaming an answer to the next step. Older sidecars ignore it.
	Stepwise bool
	// Carry is a comma-separated list of attributes that each answer inherits from its step's input. It requires Handshake.Carries.
	Carry string
}

// NoLimit disables Limits.SpillAfter or Limits.Budget.
const NoLimit time.Duration = -1

// ErrLimits is wrapped by the errors of ParseLimits.
var ErrLimits = errors.New("invalid limits")

// Append appends the value of the limits header.
func (l *Limits) Append(dst []byte) []byte {
	dst = strconv.AppendInt(dst, Version, 10)
	if l.Start > 0 {
		dst = strconv.AppendInt(append(dst, ";start="...), int64(l.Start), 10)
	}
	if l.Steps > 0 {
		dst = strconv.AppendInt(append(dst, ";steps="...), int64(l.Steps), 10)
	}
	if l.Room > 0 {
		dst = strconv.AppendInt(append(dst, ";room="...), int64(l.Room), 10)
	}
	if l.SpillAfter >= 0 {
		dst = appendMicros(append(dst, ";spill-after="...), l.SpillAfter)
	}
	if l.Budget >= 0 {
		dst = appendMicros(append(dst, ";budget="...), l.Budget)
	}
	if l.Wait > 0 {
		dst = appendMicros(append(dst, ";wait="...), l.Wait)
	}
	if l.Traced {
		dst = append(dst, ";traced"...)
	}
	if l.Stepwise {
		dst = append(dst, ";stepwise"...)
	}
	if l.Carry != "" {
		dst = append(append(dst, ";carry="...), l.Carry...)
	}
	return dst
}

// ParseLimits parses the value of the limits header, without allocating. An empty value means no limits.
func ParseLimits(value string) (Limits, error) {
	l := Limits{SpillAfter: NoLimit, Budget: NoLimit}
	if value == "" {
		return l, nil
	}
	if most := MaxLimitsBytes + MaxCarryBytes; len(value) > most {
		return l, fmt.Errorf("%w: %d bytes, at most %d are taken", ErrLimits, len(value), most)
	}
	rest, _, err := cutVersion(value, ";")
	if err != nil {
		return l, fmt.Errorf("%w: %w", ErrLimits, err)
	}
	for name, v := range fields(rest) {
		ok := true
		switch name {
		case "start":
			l.Start, ok = number(v, MaxSteps-1)
		case "steps":
			l.Steps, ok = number(v, MaxSteps)
		case "room":
			l.Room, ok = number(v, math.MaxInt)
		case "spill-after":
			l.SpillAfter, ok = micros(v)
		case "budget":
			l.Budget, ok = micros(v)
		case "wait":
			l.Wait, ok = micros(v)
		case "traced":
			l.Traced = true
		case "stepwise":
			l.Stepwise = true
		case "carry":
			l.Carry = v
		}
		if !ok {
			return l, fmt.Errorf("%w: %s=%.32q", ErrLimits, name, v)
		}
	}
	return l, nil
}
