package flow

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// An event in a Sequence records which version of the flow it follows. In that version, the event has passed all steps before its
// current step, and still has to visit the rest. After an edit, the event switches to the new version if the order of its steps
// is the same there. Otherwise the event keeps the old order, and finds each step under its new number. Calls repeated after a
// crash thus happen in the same order, with the same data for each idempotency key.
//
//	has passed   edit                     goes on to
//	a            [a b c] --> [a x b c]    x b c    switches to the new version
//	a            [a b c] --> [a c]        c        likewise
//	a b          [a b c] --> [a c b]      c        keeps the old order, in which c is last

// Way records which version of its current flow an event follows. It is zero if the event is not in a flow, or was stored by an
// older release.
type Way struct {
	// Began is the flow's version when the event entered it. The event's idempotency keys are based on this version.
	Began Steps
	// Follows is the version whose step order the event follows, if that differs from Began.
	Follows Steps
	// Branch is the original number of the event's branch in a Parallel. It is "" until the branch is renumbered.
	Branch string
}

// Leaving is called when a flow edit moves an event from s to another step. In a Parallel, the result remembers the original branch
// number.
func (w Way) Leaving(s *Step) Way {
	if s.Part.Parallel && w.Branch == "" {
		w.Branch = strconv.Itoa(s.Part.Number)
	}
	return w
}

// Order returns the version whose order the event follows.
func (w Way) Order() Steps { return cmp.Or(w.Follows, w.Began) }

func (w Way) following(order Steps) Way {
	if w.Began == "" || w.Began == order {
		return Way{Began: order}
	}
	return Way{Began: w.Began, Follows: order}
}

func (w Way) appendTo(b []byte) []byte {
	if b = append(b, w.Began...); w.Follows != "" || w.Branch != "" {
		b = append(append(b, '.'), w.Follows...)
	}
	if w.Branch != "" {
		b = append(append(b, '.'), w.Branch...)
	}
	return b
}

func parseWay(text string) Way {
	began, rest, _ := strings.Cut(text, ".")
	follows, branch, _ := strings.Cut(rest, ".")
	w := Way{Began: parseSteps(began)}
	if w.Began != "" {
		w.Follows = parseSteps(follows)
	}
	const maxDigits = 3 // enough for maxRecordedSteps
	if len(branch) <= maxDigits && strings.Trim(branch, "0123456789") == "" {
		w.Branch = branch
	}
	return w
}

// WayOf returns the flow version that e follows.
func WayOf(e *event.Event) Way { return ContextIn(e).Run.Way }

// On returns e with its Way set to w. e may be nil.
func (w Way) On(e *event.Event) *event.Event {
	if e == nil || WayOf(e) == w {
		return e
	}
	run := RunOf(e)
	run.Way = w
	return run.On(e)
}

// Way returns the flow version for events that enter a Sequence through c. It is zero unless c is a Sequence's first channel.
func (c *Channel) Way() Way { return Way{Began: c.begins} }

// Enter returns e tagged with the Sequence's current version, if c is a Sequence's first channel and e has no version yet.
func (c *Channel) Enter(e *event.Event) *event.Event {
	if c.begins == "" || WayOf(e) != (Way{}) {
		return e
	}
	return c.Way().On(e)
}

// Unedited reports whether an event in s's log was stored under the flow's current version. Pass the flow versions from the event's
// record.
func (s *Step) Unedited(were Steps, way Way) bool {
	r := s.row
	if r == nil || r.sums == "" {
		return true
	}
	return s.inRow && (were == "" || were == r.sums) && (r.parallel || way.Began == "" || way.Order() == r.sums)
}

// HasEdited reports whether the Sequence of s, a step from an older View, has been edited since. A half-applied edit does not count.
func (v *View) HasEdited(s *Step) bool {
	r := v.rows[s.rowKey()]
	return r != nil && r.complete && !r.parallel && r.sums != "" && s.Steps() != "" && r.sums != s.Steps()
}

// Standing is how far an event has progressed at its current step.
type Standing uint8

// The values of Standing.
const (
	NotCalled Standing = iota
	Called             // the step was called but has not answered
	HasAnswer
)

// Place is an event's position in a Sequence, according to its record.
type Place struct {
	// Step is the step that the event is stored for. Steps is the flow's version when the event was stored.
	Step  *Step
	Steps Steps
	Way   Way

	Standing Standing
	// Redriven means that an operator resent this event from the dead letters. If it is unclear which new step replaced the event's step,
	// it then visits all candidates instead of failing.
	Redriven bool
	// Redelivered means that the broker has delivered the record before, so steps may already have seen the event.
	Redelivered bool
}

// Turn says where an event continues after its flow was edited.
type Turn struct {
	// Step receives the event next. The Way field is the flow version that the event follows from now on.
	Step *Step
	Way  Way
	// Same is true if Step is the step that the event was stored for, so that earlier attempts still count.
	Same bool
	// Ended is true if no step is left. Step is then the last step, and the event leaves the flow as that step's answer.
	Ended bool
	// LeftOut counts the removed steps that the event skips.
	LeftOut int
}

// StepLeftOut reports that an event skipped a step that was removed from its flow. Hop.Subscription is where the event was at the time.
const StepLeftOut Halt = "left-out"

// WayEnded reports that a step's answer was dropped, because the flow was edited and now has no next step and no reply address. The reply
// address from before the edit is not used.
const WayEnded Halt = "way-ended"

// Errors of View.Turn.
var (
	ErrHalfEdited  = errors.New("the table has only a part of the flow")
	ErrStepUnclear = fmt.Errorf("%w or replaced: one edit has both removed and added addresses; "+
		"a redrive sends the event through all the new steps", ErrStepRemoved)
)

// Turn returns where an event at p continues in v's version of its Sequence. p.Step may belong to an older View.
func (v *View) Turn(p Place) (Turn, error) {
	r := v.rows[p.Step.rowKey()]
	if r == nil || !r.complete {
		return Turn{}, ErrHalfEdited
	}
	if p.Steps == "" && p.Step.Part.Number == 0 && p.Standing == NotCalled { // the event has just entered the flow
		switch newest := p.Way.following(r.sums); {
		case keepsOrder(r.fates(p.Way.Order(), r.sums)):
			return r.turnTo(0, Turn{Way: newest, Same: true})
		case !p.Redelivered && !p.Redriven:
			// The flow's steps were reordered. Have the event stored again (Same=false), so that its switch to the new order survives a
			// crash. On an ordered channel we cannot, because later events would overtake it.
			return r.turnTo(0, Turn{Way: newest, Same: p.Step.Channel.Ordered})
		}
	}
	order, i, known := r.locate(p.Step, p.Steps, p.Way)
	if !known || r.sums == "" { // the flow's old or new step list is unknown, so the event stays at its step
		return Turn{Step: p.Step, Way: p.Way, Same: true}, nil
	}
	way, fates := p.Way.following(order), r.fates(order, r.sums)
	if p.Standing == HasAnswer {
		i++
	} else if fates[i].isOne() {
		return r.turnTo(fates[i].now[0], Turn{Way: way, Same: true})
	}
	passed, owed := numbersOf(fates[:i]), numbersOf(fates[i:])
	isOwed := func(n int) bool { return slices.Contains(owed, n) }
	if !p.Redriven && (slices.ContainsFunc(passed, isOwed) || p.Standing == Called && fates[i].unclear) {
		return Turn{}, ErrStepUnclear
	}
	passed = slices.DeleteFunc(passed, isOwed)
	next := 0
	for _, f := range fates[:i] {
		if f.isOne() {
			next = max(next, f.now[0]+1)
		}
	}
	for _, n := range r.beforeRemoved(order, fates[:i]) {
		if len(owed) == 0 || n < slices.Min(owed) {
			next = max(next, n+1)
		}
	}
	for slices.Contains(passed, next) { // skip steps that the event may already have passed
		next++
	}
	isBehind, isAhead := func(n int) bool { return n < next }, func(n int) bool { return n >= next }
	// If we do not know the event's flow version, it may be newer than ours, and steps that look removed may really be new. Keep the event
	// on its own version then.
	forgets := r.between(order, r.sums) == nil && countRemoved(fates[:i]) > 0
	switch newest := (Turn{Way: way.following(r.sums), LeftOut: countRemoved(fates[i:])}); {
	case !forgets && keepsOrder(fates) && !slices.ContainsFunc(owed, isBehind) && !slices.ContainsFunc(passed, isAhead):
		return r.turnTo(next, newest)
	case len(owed) == 0:
		return r.turnTo(len(r.steps), newest)
	// An edit replaced one of the event's remaining steps, and we cannot tell by which new step. Fail the event. If an operator has resent
	// it, visit all the candidates.
	case slices.ContainsFunc(fates[i:], func(f fate) bool { return f.unclear }):
		if !p.Redriven {
			return Turn{}, ErrStepUnclear
		}
		var own Steps
		for _, n := range slices.Concat(passed, owed) {
			own += r.sums.at(n)
		}
		return r.turnTo(owed[0], Turn{Way: way.following(own), LeftOut: newest.LeftOut})
	}
	return r.turnTo(owed[0], Turn{Way: way, LeftOut: slices.IndexFunc(fates[i:], func(f fate) bool { return len(f.now) > 0 })})
}

// beforeRemoved keeps an event from moving backwards when a step that it has passed is removed. Any step that preceded the removed one, in
// the event's flow version or a later one, counts as passed too. It returns those steps' current numbers.
func (r *row) beforeRemoved(order Steps, passed []fate) (numbers []int) {
	if countRemoved(passed) == 0 {
		return nil
	}
	for _, v := range r.between(order, r.sums) {
		end := 0
		for k, then := range r.fates(order, v.Steps)[:len(passed)] {
			if len(passed[k].now) == 0 && then.isOne() {
				end = max(end, then.now[0])
			}
		}
		for _, f := range r.fates(v.Steps, r.sums)[:end] {
			if f.isOne() {
				numbers = append(numbers, f.now[0])
			}
		}
	}
	return numbers
}

// keepsOrder reports whether the unambiguously matched steps are still in their original order.
func keepsOrder(fates []fate) bool {
	return slices.IsSorted(numbersOf(slices.DeleteFunc(slices.Clone(fates), func(f fate) bool { return f.unclear })))
}

func countRemoved(fates []fate) (n int) {
	for _, f := range fates {
		if len(f.now) == 0 {
			n++
		}
	}
	return n
}

// End returns the Turn for an event that has completed the Sequence of s and only has to reach the reply address.
func (v *View) End(s *Step, way Way) (Turn, error) {
	r := v.rows[s.rowKey()]
	if r == nil || !r.complete {
		return Turn{}, ErrHalfEdited
	}
	return r.turnTo(len(r.steps), Turn{Way: way.following(r.sums)})
}

// turnTo points t at step number n. If n is one past the last step, it marks t as Ended.
func (r *row) turnTo(n int, t Turn) (Turn, error) {
	t.Ended = n == len(r.steps)
	if t.Step = r.steps[min(n, len(r.steps)-1)]; t.Step == nil {
		return Turn{}, ErrHalfEdited
	}
	return t, nil
}

// numbersOf returns the current step numbers in fates, in order and without duplicates.
func numbersOf(fates []fate) (all []int) {
	for _, f := range fates {
		for _, n := range f.now {
			if !slices.Contains(all, n) {
				all = append(all, n)
			}
		}
	}
	return all
}

// locate returns the flow version that an event follows, and the event's step number in that version. The bool is false if the version is
// unknown.
func (r *row) locate(s *Step, were Steps, way Way) (order Steps, i int, known bool) {
	n := s.Part.Number
	if were == "" {
		were = cmp.Or(way.Order(), r.lastWith(s))
	}
	if n >= were.Len() {
		return "", 0, false
	}
	switch order = way.Order(); {
	case order == "" || order == were || r.parallel:
	// After a flow edit, the event was parked in step 0's log (see Step.Home). Its record lists only the steps still ahead, so count from
	// the end.
	case n == 0 && strings.HasSuffix(string(order), string(were)):
		return order, order.Len() - were.Len(), true
	default:
		if i := r.numberIn(order, were, n); i >= 0 {
			return order, i, true
		}
	}
	return were, n, true
}

// lastWith returns the newest flow version that has a step with the same number and address as s, or "" if there is none.
func (r *row) lastWith(s *Step) Steps {
	for _, v := range slices.Backward(r.versions()) {
		if n := s.Part.Number; n < v.Steps.Len() && v.Steps.at(n) == StepsAt(s.address()) {
			return v.Steps
		}
	}
	return ""
}
