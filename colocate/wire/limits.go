package wire

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"
)

// Limits holds the limits for one request to a sidecar. It needs no signature, because it can only narrow what the signed routing slip and
// the sidecar's configuration allow.
type Limits struct {
	// Start is the index of the first step to run.
	Start int
	// Steps is the number of steps to run; 0 means all remaining steps.
	Steps int
	// Room is the maximum event.RecordSize of an event between two steps; 0 means no limit. A larger event stops the chain.
	Room int
	// Structured is the dispatcher's limit for an answer in structured mode, in bytes. Older sidecars ignore it, and take 8 MiB.
	Structured int
	// SpillAfter is how long the sidecar waits for a busy step before it returns the event to the dispatcher, with microsecond precision.
	// NoLimit means the sidecar's own maximum. For the first step, see Wait.
	SpillAfter time.Duration
	// Wait is how long the request may queue if the first step is busy, with microsecond precision. The sidecar's own maximum also applies.
	// Zero makes the sidecar answer Busy at once. Dispatchers set Wait for an event that another pod was already too busy to run.
	Wait time.Duration
	// Budget limits how much work a crash can lose. After this long, the sidecar starts no further step, and returns the event so that it
	// can be stored. Time spent transferring large data does not count. The precision is a microsecond. NoLimit turns it off.
	Budget time.Duration
	// Traced makes the sidecar derive a new trace context (event.Trace.Next) for each step after the first. If it is false, each step gets
	// the trace context found in its input event.
	Traced bool
	// Stepwise makes the sidecar read each answer in full before it calls the next step, instead of streaming. Older sidecars ignore it.
	Stepwise bool
	// Carry lists, comma-separated, the event attributes to copy from each step's input to its answer. The sidecar must announce
	// Handshake.Carries.
	Carry string
	// SameKey stops the chain at an answer that has another partitionkey than its step's input. Deadline is like Budget, but all time
	// counts, and 0 turns it off. For both, the sidecar must announce Handshake.Orders.
	SameKey  bool
	Deadline time.Duration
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
	if l.Structured > 0 {
		dst = strconv.AppendInt(append(dst, ";structured="...), int64(l.Structured), 10)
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
	if l.SameKey {
		dst = append(dst, ";same-key"...)
	}
	if l.Deadline > 0 {
		dst = appendMicros(append(dst, ";deadline="...), l.Deadline)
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
		case "structured":
			l.Structured, ok = number(v, math.MaxInt)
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
		case "same-key":
			l.SameKey = true
		case "deadline":
			l.Deadline, ok = micros(v)
		case "carry":
			l.Carry = v
		}
		if !ok {
			return l, fmt.Errorf("%w: %s=%.32q", ErrLimits, name, v)
		}
	}
	return l, nil
}
