package wire

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
)

// Kind classifies an Outcome.
type Kind uint8

// The kinds of outcomes.
const (
	// Completed means that the last step answered, or an earlier step answered without an event.
	Completed Kind = iota + 1
	// Spilled means that the sidecar could not finish all steps. The dispatcher takes over at the first unfinished step.
	Spilled
	// Busy means that the pod had no capacity and ran nothing. The status is always 503.
	Busy
)

var kinds = [...]string{Completed: "completed", Spilled: "spilled", Busy: "busy"}

func (k Kind) String() string { return name(kinds[:], int(k)) }

// Reason is why the sidecar stopped before it had finished all steps.
type Reason uint8

// The values of Outcome.Reason.
const (
	// Overload means that the step could not take the event. It was busy for longer than Limits.SpillAfter, or it is down (Seen.Away).
	Overload Reason = iota + 1
	// Status means that the step answered with an unsuccessful status, or with an invalid event.
	Status
	// Timeout means that the step did not answer within its timeout.
	Timeout
	// Unreachable means that the connection broke before the answer was complete. Older sidecars also report it when they cannot
	// connect at all; Outcome.Away detects that case.
	Unreachable
	// Checkpoint means that the event must be stored: the steps have used up Limits.Budget, or it is scheduled for later delivery.
	Checkpoint
	// TooLarge means that the step's input or answer exceeds a size limit: Limits.Room, MaxEntering, or the sidecar's own. The dispatcher
	// should call the step directly. The step may already have run, but this does not count as a failed attempt.
	TooLarge
	// NotMine means that the routing slip is invalid or is for another pod. No step was run.
	NotMine
)

var reasons = [...]string{
	Overload: "overload", Status: "status", Timeout: "timeout", Unreachable: "unreachable",
	Checkpoint: "checkpoint", TooLarge: "too-large", NotMine: "not-mine",
}

func (r Reason) String() string { return name(reasons[:], int(r)) }

func name(names []string, i int) string {
	if i > 0 && i < len(names) {
		return names[i]
	}
	return "unknown"
}

// Attempted reports whether r means that a call to the step failed, which counts as a delivery attempt.
func (r Reason) Attempted() bool { return r == Status || r == Timeout || r == Unreachable }

// Outcome is the sidecar's report to the dispatcher: which steps ran, and why it stopped.
type Outcome struct {
	Kind Kind
	// Event is true if the response contains an event. A completed chain returns its final answer. A chain that stopped early returns the
	// input of the unfinished step. A chain that stopped at its first step returns nothing, because the dispatcher still has that input.
	Event bool
	// Discarded is true if the last step that ran answered with a body that is not an event.
	Discarded bool
	// Entering is the length in bytes of the last step's input, if the sidecar sends it back (see Slip.Entering), and otherwise 0. The
	// response body begins with that input, and continues with the final event's data.
	Entering int

	// Step says where the sidecar stopped early, as an index into Slip.Steps. If the sidecar picked the steps itself (Slip.Choose), Step is
	// the number of steps that ran, and the index is the last entry of Order.
	Step   int
	Reason Reason
	Seen   Seen

	// Ran has the timing of each step that answered, starting at Limits.Start.
	Ran []Timing
	// Moved is the time spent transferring large event data, to the microsecond. The steps' timings include this time.
	Moved time.Duration
	// Referred marks the calls that got a URL for their data, instead of the data itself. Bit 0 stands for the first call.
	Referred uint64
	// Order is set only if the sidecar picked the steps itself (Slip.Choose). It lists the steps that answered, as indexes into Slip.Steps.
	// If the sidecar stopped early, one more entry names the step at which it stopped.
	Order []uint8
}

// Timing is how long a step took, with microsecond precision.
type Timing struct {
	// Wait is how long the call queued because the step was at its concurrency limit. Took is the duration of the call.
	Wait, Took time.Duration
}

// Seen describes a failed attempt as the sidecar saw it.
type Seen struct {
	// Timing of the attempt.
	Timing
	// Status of the answer, 0 if there was none.
	Status int
	// RetryAfter is the pause that a 429 or 503 asked for, to the microsecond.
	RetryAfter time.Duration
	// Body is the beginning of a failing answer's body, at most MaxSeenBody
	// bytes.
	Body []byte
	// Error is a human-readable message, truncated to MaxSeenError bytes.
	Error string
	// Away means that the step never got the event: it is not listening, or the pod is stopping. The dispatcher should try another pod at
	// once. Older dispatchers do not know this field. To make them try another pod too, the sidecar also sets Reason to Overload.
	Away bool
	// Ended means that the call failed, and the sidecar then found that the step had died. It is unknown whether the step got the event: it
	// may have died earlier and left a stale keep-alive connection. Outcome.Reason is Unreachable.
	Ended bool
	// Busy means that the step rejected the event for lack of capacity, which does not use up a retry. See egress.Result.Busy.
	Busy bool
}

// Size limits of Seen's fields, in bytes.
const (
	MaxSeenBody  = egress.MaxErrorBody
	MaxSeenError = 512
)

// ErrTimeout is wrapped in the error from Outcome.Result if the step timed out.
var ErrTimeout = errors.New("no answer within its timeout")

// Older sidecars set neither Seen.Away nor Seen.Ended, so we look for these texts in Seen.Error. oldAway means that the dial failed.
// oldEnded means that a keep-alive connection closed and the redial failed.
const (
	oldAway  = "cannot connect"
	oldEnded = "kept connection was closed, then: cannot connect"
)

// Away reports whether the step was down, and so was never called. Older sidecars say this only in their error text.
func (o *Outcome) Away() bool { return o.Seen.Away || o.unreachable(oldAway) }

// Ended reports whether a call failed and the step's process turned out to have exited. Older sidecars do not set Seen.Ended, so their
// error text is checked too.
func (o *Outcome) Ended() bool { return o.Seen.Ended || o.unreachable(oldEnded) }

// unreachable recognizes an older sidecar's connection error by its message, which has the form "post to URL: <text>...".
func (o *Outcome) unreachable(text string) bool {
	if o.Reason != Unreachable {
		return false
	}
	_, rest, _ := strings.Cut(o.Seen.Error, ": ")
	return strings.HasPrefix(rest, text)
}

// Result converts the failed attempt to an egress.Result, from which the engine decides on retries and fills in a dead letter.
// Attempts is left 0. The result is meaningful only if o.Reason.Attempted().
func (o *Outcome) Result() egress.Result {
	r := egress.Result{Status: o.Seen.Status, Body: o.Seen.Body, RetryAfter: o.Seen.RetryAfter, Busy: o.Seen.Busy}
	cause := errors.New(o.Seen.Error)
	switch {
	case o.Seen.Status >= 200 && o.Seen.Status <= 299:
		r.Err = fmt.Errorf("%w: %w", egress.ErrReply, cause)
	case o.Seen.Status != 0:
		r.Err = fmt.Errorf("%w: status %d", egress.ErrStatus, o.Seen.Status)
	case o.Reason == Timeout:
		r.Err = fmt.Errorf("%w: %w", ErrTimeout, cause)
	default:
		r.Err = cause
	}
	return r
}

// Append appends the value of the outcome header. It allocates only to grow dst.
//
//	1;completed;event;entering=212;ran=0+310,12+95
//	1;spilled;event;step=1;reason=status;status=503;after=2000000;took=0+95;body=b29wcw;ran=0+310
//	1;completed;ran=0+310,0+95;order=0,3
//	1;completed;event;ran=0+120000,0+95000;moved=180000
//	1;busy;reason=overload
func (o *Outcome) Append(dst []byte) []byte {
	num := func(name string, v int) {
		dst = strconv.AppendInt(append(append(append(dst, ';'), name...), '='), int64(v), 10)
	}
	dst = append(strconv.AppendInt(dst, Version, 10), ';')
	dst = append(dst, o.Kind.String()...)
	if o.Event {
		dst = append(dst, ";event"...)
	}
	if o.Discarded {
		dst = append(dst, ";discarded"...)
	}
	if o.Entering > 0 {
		num("entering", o.Entering)
	}
	if o.Kind == Spilled {
		num("step", o.Step)
	}
	if o.Reason != 0 {
		dst = append(append(dst, ";reason="...), o.Reason.String()...)
	}
	dst = o.Seen.append(dst)
	for i, t := range o.Ran[:min(len(o.Ran), MaxSteps)] {
		if i == 0 {
			dst = append(dst, ";ran="...)
		} else {
			dst = append(dst, ',')
		}
		dst = t.append(dst)
	}
	for i, step := range o.Order {
		if i == 0 {
			dst = append(dst, ";order="...)
		} else {
			dst = append(dst, ',')
		}
		dst = strconv.AppendInt(dst, int64(step), 10)
	}
	if o.Referred != 0 {
		dst = strconv.AppendUint(append(dst, ";referred="...), o.Referred, 16)
	}
	if o.Moved > 0 {
		dst = appendMicros(append(dst, ";moved="...), o.Moved)
	}
	return dst
}

func (s *Seen) append(dst []byte) []byte {
	if s.Status > 0 {
		dst = strconv.AppendInt(append(dst, ";status="...), int64(s.Status), 10)
	}
	if s.RetryAfter > 0 {
		dst = appendMicros(append(dst, ";after="...), s.RetryAfter)
	}
	if s.Timing != (Timing{}) {
		dst = s.Timing.append(append(dst, ";took="...))
	}
	if len(s.Body) > 0 {
		dst = encoding.AppendEncode(append(dst, ";body="...), s.Body[:min(len(s.Body), MaxSeenBody)])
	}
	if s.Error != "" {
		cut := s.Error[:min(len(s.Error), MaxSeenError)]
		dst = appendBase64(append(dst, ";error="...), cut)
	}
	if s.Away {
		dst = append(dst, ";away"...)
	}
	if s.Ended {
		dst = append(dst, ";ended"...)
	}
	if s.Busy {
		dst = append(dst, ";no-room"...)
	}
	return dst
}

// appendBase64 is encoding.AppendEncode for a string.
func appendBase64(dst []byte, s string) []byte {
	var chunk [96]byte // a multiple of 3: no padding in the middle
	for len(s) > 0 {
		n := copy(chunk[:], s)
		dst = encoding.AppendEncode(dst, chunk[:n])
		s = s[n:]
	}
	return dst
}

func (t Timing) append(dst []byte) []byte {
	return appendMicros(append(appendMicros(dst, t.Wait), '+'), t.Took)
}

// ErrOutcome is wrapped by the errors of ParseOutcome. A server that sends an invalid outcome is not a usable sidecar.
var ErrOutcome = errors.New("invalid outcome")

// ParseOutcome parses the value of the outcome header into o, which does not alias value afterwards. It reuses o.Ran and o.Order,
// and does not allocate for a completed chain if they have enough capacity. After an error, o must not be used.
func ParseOutcome(value string, o *Outcome) error {
	*o = Outcome{Ran: o.Ran[:0], Order: o.Order[:0]}
	if len(value) > MaxOutcomeBytes {
		return fmt.Errorf("%w: %d bytes, at most %d are taken", ErrOutcome, len(value), MaxOutcomeBytes)
	}
	rest, _, err := cutVersion(value, ";")
	if err != nil {
		return fmt.Errorf("%w: %w", ErrOutcome, err)
	}
	kind, rest, _ := strings.Cut(rest, ";")
	k := slices.Index(kinds[:], kind)
	if k <= 0 {
		return fmt.Errorf("%w: kind %.32q", ErrOutcome, kind)
	}
	o.Kind = Kind(k)
	for name, v := range fields(rest) {
		if !o.set(name, v) {
			return fmt.Errorf("%w: %s=%.32q", ErrOutcome, name, v)
		}
	}
	switch {
	case o.Kind == Spilled && o.Reason == 0:
		return fmt.Errorf("%w: a spill without a reason", ErrOutcome)
	case o.Entering > 0 && !(o.Kind == Completed && o.Event):
		return fmt.Errorf("%w: a second event without a final one", ErrOutcome)
	case o.Kind == Busy && o.Event:
		return fmt.Errorf("%w: busy, with an event", ErrOutcome)
	}
	return nil
}

func (o *Outcome) set(name, v string) (ok bool) {
	switch name {
	case "event":
		o.Event, ok = true, true
	case "discarded":
		o.Discarded, ok = true, true
	case "entering":
		o.Entering, ok = number(v, MaxEntering)
	case "step":
		o.Step, ok = number(v, MaxSteps-1)
	case "reason":
		r := slices.Index(reasons[:], v)
		o.Reason, ok = Reason(max(r, 0)), r > 0
	case "ran":
		ok = o.setRan(v)
	case "order":
		ok = o.setOrder(v)
	case "referred":
		bits, err := strconv.ParseUint(v, 16, 64)
		o.Referred, ok = bits, err == nil
	case "moved":
		o.Moved, ok = micros(v)
	default:
		return o.Seen.set(name, v)
	}
	return ok
}

func (s *Seen) set(name, v string) (ok bool) {
	switch name {
	case "status":
		s.Status, ok = number(v, 999)
	case "after":
		s.RetryAfter, ok = micros(v)
	case "took":
		s.Timing, ok = timing(v)
	case "body":
		s.Body, ok = decode(v, MaxSeenBody)
	case "error":
		var b []byte
		b, ok = decode(v, MaxSeenError)
		s.Error = string(b)
	case "away":
		s.Away, ok = true, true
	case "ended":
		s.Ended, ok = true, true
	case "no-room":
		s.Busy, ok = true, true
	default:
		ok = true // ignore fields added by later versions
	}
	return ok
}

func decode(v string, most int) ([]byte, bool) {
	if encoding.DecodedLen(len(v)) > most {
		return nil, false
	}
	b, err := encoding.DecodeString(v)
	return b, err == nil
}

func (o *Outcome) setRan(v string) bool {
	if len(o.Ran) > 0 {
		return false
	}
	for more := true; more; {
		var part string
		part, v, more = strings.Cut(v, ",")
		t, ok := timing(part)
		if !ok || len(o.Ran) == MaxSteps {
			return false
		}
		o.Ran = append(o.Ran, t)
	}
	return true
}

// setOrder parses comma-separated step indexes into o.Order. It returns false for an invalid or repeated index.
func (o *Outcome) setOrder(v string) bool {
	if len(o.Order) > 0 {
		return false
	}
	for more := true; more; {
		var part string
		part, v, more = strings.Cut(v, ",")
		step, ok := number(part, MaxSteps-1)
		if !ok || slices.Contains(o.Order, uint8(step)) {
			return false
		}
		o.Order = append(o.Order, uint8(step))
	}
	return true
}

func timing(v string) (t Timing, ok bool) {
	wait, took, ok := strings.Cut(v, "+")
	if !ok {
		return t, false
	}
	if t.Wait, ok = micros(wait); !ok {
		return t, false
	}
	t.Took, ok = micros(took)
	return t, ok
}
