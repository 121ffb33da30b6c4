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

// A Sequence can be edited while events are halfway through it, so each event records the flow version that it follows. That version says
// which steps the event has passed, and which remain. If an edit keeps these steps in order, the event switches to the new version.
//
// If the edit reorders them, the event still visits them in the old order. The reason is that calls may be repeated after a crash. In a new
// order, a step would get different data under the same idempotency key.
//
//	steps passed   edit                     steps left   the event
//	a              [a b c] --> [a x b c]    x b c        switches to the new version
//	a              [a b c] --> [a c]        c            switches to the new version
//	a b            [a b c] --> [a c b]      c            keeps the old order, in which c is last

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

// Leaving is called when a flow edit moves an event out of s's log. If s is in a Parallel, the result remembers the event's original branch
// number.
func (w Way) Leaving(s *Step) Way {
	if s.Part.Parallel && w.Branch == "" {
		w.Branch = strconv.Itoa(s.Part.Number)
	}
	return w
}

// Order returns the flow version that determines in which order the event visits the steps.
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

// On returns e with w as the flow version that it follows. e may be nil.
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

// Unedited reports whether the flow is unchanged since an event was stored in s's log. The arguments are the flow versions that were stored
// with the event: RecordedSteps and Run.Way.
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
	// Redriven means that an operator resent this event from the dead letters. An event normally fails if an edit has replaced its step and
	// we cannot tell by which new step. A resent event visits all possible replacements.
	Redriven bool
	// Redelivered means that the broker has delivered the record before, so steps may already have seen the event.
	Redelivered bool
	// Chosen is the flow version whose step order another copy of the event has already taken, if any. See View.Reordered.
	Chosen Steps
}

func (p Place) hasJustEntered() bool {
	return p.Steps == "" && p.Step.Part.Number == 0 && p.Standing == NotCalled
}

// Reordered returns the Sequence's current version, if an edit has reordered the steps while the event at p waited for the first one.
// Otherwise it returns "". Such an event may take either order, so its copies have to agree on one.
func (v *View) Reordered(p Place) Steps {
	r := v.rows[p.Step.rowKey()]
	if r == nil || !r.complete || r.parallel || !p.hasJustEntered() || keepsOrder(r.fates(p.Way.Order(), r.sums)) {
		return ""
	}
	return r.sums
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

// WayEnded reports that a step's answer was dropped because it had nowhere to go: after an edit, the flow has neither a next step nor a
// reply address. We do not fall back to the old reply address.
const WayEnded Halt = "way-ended"

// Errors of View.Turn.
var (
	ErrHalfEdited  = errors.New("the table has only a part of the flow")
	ErrStepUnclear = fmt.Errorf("%w or replaced: one edit has both removed and added addresses; "+
		"a redrive sends the event through all the new steps", ErrStepRemoved)
)

// Turn decides which step an event goes to next, after its Sequence was edited. p.Step may belong to a View from before the edit.
func (v *View) Turn(p Place) (Turn, error) {
	r := v.rows[p.Step.rowKey()]
	if r == nil || !r.complete {
		return Turn{}, ErrHalfEdited
	}
	if p.Chosen != "" {
		p.Way = p.Way.following(p.Chosen)
	}
	if p.hasJustEntered() {
		switch newest := p.Way.following(r.sums); {
		case keepsOrder(r.fates(p.Way.Order(), r.sums)):
			return r.turnTo(0, Turn{Way: newest, Same: true})
		case !p.Redelivered && !p.Redriven && p.Chosen == "":
			// No step has seen the event yet, so it can take the new step order. The event must be stored again for this choice to survive
			// a crash, and Same=false requests that. On an ordered channel we do not store it again, because later events would overtake
			// it.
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
	// If the event has passed a step that we do not have, that step may come from an edit that has not reached this process yet. Switching
	// the event to our flow version would then lose the fact that it has passed the step.
	forgets := r.between(order, r.sums) == nil && countRemoved(fates[:i]) > 0
	switch newest := (Turn{Way: way.following(r.sums), LeftOut: countRemoved(fates[i:])}); {
	case !forgets && keepsOrder(fates) && !slices.ContainsFunc(owed, isBehind) && !slices.ContainsFunc(passed, isAhead):
		return r.turnTo(next, newest)
	case len(owed) == 0:
		return r.turnTo(len(r.steps), newest)
	// A step that the event still has to visit was replaced, and we cannot tell which of the new steps replaced it. The event fails. If an
	// operator resends it from the dead letters, it visits every possible replacement.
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

// beforeRemoved keeps an event from moving backwards after edits. Say that the event has passed b, and the flow goes from [a b c] to
// [a x b c] to [a x c]. The event must continue at c, because x came before b. The result holds the current numbers of all steps that came
// before a passed and removed step: here, a and x.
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

// keepsOrder reports whether a flow edit has left the steps in their original order. It ignores steps whose new position is unclear.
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

// End is like Turn, for an event that has passed all steps of s's Sequence. The result sends it to the Sequence's reply address.
func (v *View) End(s *Step, way Way) (Turn, error) {
	r := v.rows[s.rowKey()]
	if r == nil || !r.complete {
		return Turn{}, ErrHalfEdited
	}
	return r.turnTo(len(r.steps), Turn{Way: way.following(r.sums)})
}

// turnTo returns t with step number n as the event's next step. If n is one past the last step, the event leaves the flow.
func (r *row) turnTo(n int, t Turn) (Turn, error) {
	t.Ended = n == len(r.steps)
	if t.Step = r.steps[min(n, len(r.steps)-1)]; t.Step == nil {
		return Turn{}, ErrHalfEdited
	}
	return t, nil
}

// numbersOf returns the numbers that the given steps have after a flow edit. It keeps the argument's order, and drops duplicates.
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
	// When a Sequence shrinks, the events of a removed step may be kept in step 0's log (see Step.Home). Their records then list only the
	// remaining steps: [c d] out of [a b c d] means that the event is really at step 2.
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
