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

// An event in a Sequence knows its way: the version of the flow whose order it follows. The steps before its own in that
// version are those that it has passed, and it owes the others. After an edit it takes the new version if that has its
// steps in the same order. Otherwise it keeps its order, and finds each step wherever that stands now. So calls that a crash
// repeats come in the same order, and have the same data under their keys.
//
//	has passed   edit                     goes on to
//	a            [a b c] --> [a x b c]    x b c    it takes the new version
//	a            [a b c] --> [a c]        c        likewise
//	a b          [a b c] --> [a c b]      c        by its own order, which ends there

// Way is the part of a Run that says how its event goes through the flow that it is in. The zero value: it is in none,
// or an older release has stored the event.
type Way struct {
	// Began is the version in which the event set out. Its keys are those of that version.
	Began Steps
	// Follows is the version whose order it follows, if that is another one.
	Follows Steps
	// Branch is the number that its branch of a Parallel had at first. It is "" until an edit moves the event.
	Branch string
}

// Leaving returns the Way of an event that an edit moves away from s.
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
	const mostDigits = 3 // of mostSteps
	if len(branch) <= mostDigits && strings.Trim(branch, "0123456789") == "" {
		w.Branch = branch
	}
	return w
}

// WayOf returns the Way of an event.
func WayOf(e *event.Event) Way { return ContextIn(e).Run.Way }

// On returns e, which may be nil, with this Way.
func (w Way) On(e *event.Event) *event.Event {
	if e == nil || WayOf(e) == w {
		return e
	}
	run := RunOf(e)
	run.Way = w
	return run.On(e)
}

// Way returns the Way of an event that enters a Sequence by this channel; the zero value for all other channels.
func (c *Channel) Way() Way { return Way{Began: c.begins} }

// Enter returns e as it enters the channel.
func (c *Channel) Enter(e *event.Event) *event.Event {
	if c.begins == "" || WayOf(e) != (Way{}) {
		return e
	}
	return c.Way().On(e)
}

// Unedited reports whether an event that was stored for s, when the flow's steps were as given, goes on as the table says.
func (s *Step) Unedited(were Steps, way Way) bool {
	r := s.row
	if r == nil || r.sums == "" {
		return true
	}
	return s.inRow && (were == "" || were == r.sums) && (r.parallel || way.Began == "" || way.Order() == r.sums)
}

// HasEdited reports whether v has another complete version of the Sequence of s, which is a step of an older View.
func (v *View) HasEdited(s *Step) bool {
	r := v.rows[s.rowKey()]
	return r != nil && r.complete && !r.parallel && r.sums != "" && s.Steps() != "" && r.sums != s.Steps()
}

// Standing is how far an event has come with its step.
type Standing uint8

// The standings.
const (
	NotCalled Standing = iota
	Called             // without an answer
	HasAnswer
)

// Place is where an event stands in a Sequence, in the terms of its record.
type Place struct {
	// Step is the subscription that the event is stored for, and Steps are the steps that the flow had then.
	Step  *Step
	Steps Steps
	Way   Way

	Standing Standing
	// Redriven: somebody has sent the event on, so where a step is unclear it meets all that it could be.
	Redriven bool
	// Redelivered: the record has come before, so steps may have had the event although it does not say so.
	Redelivered bool
}

// Turn is where an event goes after an edit.
type Turn struct {
	// Step gets the event, which then has this Way.
	Step *Step
	Way  Way
	// Same: that is the step which the event was for, so its attempts count.
	Same bool
	// Ended: no step is left. The event leaves the flow as the answer of Step, the last one.
	Ended bool
	// LeftOut counts the removed steps that the event would have met.
	LeftOut int
}

// StepLeftOut is the Halt of a hop that says that an event goes on without a step that an edit has removed. The hop's
// Subscription is where the event stood.
const StepLeftOut Halt = "left-out"

// WayEnded is the Halt of a hop that says that an answer goes nowhere, whatever reply its step had when it was called:
// after an edit the event has no step left, and its flow has no reply.
const WayEnded Halt = "way-ended"

// Errors of View.Turn.
var (
	ErrHalfEdited  = errors.New("the table has only a part of the flow")
	ErrStepUnclear = fmt.Errorf("%w or replaced: one edit has both removed and added addresses; "+
		"a redrive sends the event through all the new steps", ErrStepRemoved)
)

// Turn returns where an event goes in the version of its Sequence that v has. p.Step may be of an older View.
func (v *View) Turn(p Place) (Turn, error) {
	r := v.rows[p.Step.rowKey()]
	if r == nil || !r.complete {
		return Turn{}, ErrHalfEdited
	}
	if p.Steps == "" && p.Step.Part.Number == 0 && p.Standing == NotCalled { // it has only entered the flow
		switch newest := p.Way.following(r.sums); {
		case keepsOrder(r.fates(p.Way.Order(), r.sums)):
			return r.turnTo(0, Turn{Way: newest, Same: true})
		case !p.Redelivered && !p.Redriven:
			// It is stored with the new order, which then outlasts a crash. But that would cost it its place among the events of its key.
			return r.turnTo(0, Turn{Way: newest, Same: p.Step.Channel.Ordered})
		}
	}
	order, i, known := r.locate(p.Step, p.Steps, p.Way)
	if !known || r.sums == "" { // only its number says what the event is for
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
	for slices.Contains(passed, next) { // it may be a step that the event has had
		next++
	}
	isBehind, isAhead := func(n int) bool { return n < next }, func(n int) bool { return n >= next }
	// Unless this version is known to be the newer one, a step that it lacks may come with the next table.
	forgets := r.between(order, r.sums) == nil && countRemoved(fates[:i]) > 0
	switch newest := (Turn{Way: way.following(r.sums), LeftOut: countRemoved(fates[i:])}); {
	case !forgets && keepsOrder(fates) && !slices.ContainsFunc(owed, isBehind) && !slices.ContainsFunc(passed, isAhead):
		return r.turnTo(next, newest)
	case len(owed) == 0:
		return r.turnTo(len(r.steps), newest)
	case slices.ContainsFunc(fates[i:], func(f fate) bool { return f.unclear }): // its order has no place for them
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

// beforeRemoved returns the numbers of the steps that stood in front of a passed step until that was removed.
// The event is past their places too, although today's version no longer shows it.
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

// keepsOrder reports whether the steps that are known again have the same order as before.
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

// End returns the Turn of an event that has been through the Sequence of s, and is on its way to the reply.
func (v *View) End(s *Step, way Way) (Turn, error) {
	r := v.rows[s.rowKey()]
	if r == nil || !r.complete {
		return Turn{}, ErrHalfEdited
	}
	return r.turnTo(len(r.steps), Turn{Way: way.following(r.sums)})
}

// turnTo completes a Turn to the step with a number, which may be the one behind the last.
func (r *row) turnTo(n int, t Turn) (Turn, error) {
	t.Ended = n == len(r.steps)
	if t.Step = r.steps[min(n, len(r.steps)-1)]; t.Step == nil {
		return Turn{}, ErrHalfEdited
	}
	return t, nil
}

// numbersOf returns the numbers that some steps have now, in their order, and each once.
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

// locate returns the order that an event follows, and the number in it of the step that the event is stored for. It reports
// false if neither its record nor its Way names any steps.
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
	case n == 0 && strings.HasSuffix(string(order), string(were)): // see Steps.from
		return order, order.Len() - were.Len(), true
	default:
		if i := r.numberIn(order, were, n); i >= 0 {
			return order, i, true
		}
	}
	return were, n, true
}

// lastWith returns the newest version that has the address of s at its number, or "".
func (r *row) lastWith(s *Step) Steps {
	for _, v := range slices.Backward(r.versions()) {
		if n := s.Part.Number; n < v.Steps.Len() && v.Steps.at(n) == StepsAt(s.address()) {
			return v.Steps
		}
	}
	return ""
}
