package timeline

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

// Known has the facts, besides an event's hops, that are needed to say where it is.
type Known struct {
	// Steps are all steps.
	Steps []adminapi.Step
	// Since then all hops are remembered: of older ones some are missing.
	Since time.Time
	// Now is when the attempts under way were asked for.
	Now time.Time
	// Backlog returns a step with its backlog; nil: that is not asked for.
	Backlog func(*adminapi.Step) *adminapi.Step
	// Left returns how many events the flow of a step has in the store. nil, or false: that is not known.
	Left func(*adminapi.Step) (Left, bool)
	// Letters returns the dead letters in the store that the event has become, and perhaps others. nil, or false:
	// there may be more.
	Letters func() ([]adminapi.DeadLetter, bool)
	// Joins returns the joins with the chosen waits; nil: they are not asked for.
	Joins func(adminapi.WaitChoice) ([]adminapi.Join, error)

	waits func() ([]adminapi.Join, bool) // of all events that Locate looks for
}

// Where returns where an event is now, as far as that is known, and why: several places if it was sent to
// several steps.
//
// Each hop moves the event from the step where it waited, or was tried, to the next place. The
// event is at each place from which no hop has moved it on.
func Where(e *adminapi.Event, k *Known) []adminapi.Now {
	w := &whereabouts{Known: k, event: e, at: make(map[string]*stay), reached: make(map[string]time.Time)}
	for i := range e.Hops {
		w.chain = e.Hops[i].Start
		w.follow(&e.Hops[i])
		for _, s := range w.at {
			s.chain = cmp.Or(s.chain, w.chain)
		}
	}
	for i := range e.UnderWay {
		w.begun(&e.UnderWay[i])
	}
	w.doubtBeginning()
	w.doubtEdits()
	all := append(w.ends, w.inJoins()...)
	for _, subscription := range slices.Sorted(maps.Keys(w.at)) {
		for _, now := range w.places(subscription, w.at[subscription]) {
			all = append(all, w.checked(now))
		}
	}
	if all = w.withDoubts(all); len(all) == 0 {
		all = append(all, w.done())
	}
	slices.SortStableFunc(all, func(a, b adminapi.Now) int { return a.Since.Compare(b.Since) })
	for i := range all {
		all[i].ID, all[i].Seen, all[i].LeftOut = e.ID(), w.seen, w.leftOut
	}
	return all
}

// whereabouts tracks one event's places while its hops are followed.
type whereabouts struct {
	*Known
	event *adminapi.Event
	// at has the places where it is, by subscription; for events in a channel that nobody has read yet by
	// "channel " and that.
	at map[string]*stay
	// reached is when each subscription had the event last.
	reached map[string]time.Time
	ends    []adminapi.Now // that say more than that it is done
	doubts  []doubt
	chain   time.Time                // of the stays that the hop at hand makes
	parts   map[string]*adminapi.Hop // that it has handed to joins, by their keys
	seen    []string
	leftOut []string
	last    *adminapi.Hop // to a step that ended its way
}

// stay is why an event stays at a place: one of its hops is set.
type stay struct {
	since time.Time
	// chain is when the chain of hops began that led here. It went by the flow as that was then.
	chain time.Time

	stored   *adminapi.Hop // it was stored, and waits
	failed   *adminapi.Hop // an attempt has failed
	onward   *adminapi.Hop // a step has answered, and the answer goes on
	letter   *adminapi.Hop // it is stored as a dead letter, after the attempt in failed
	underWay *adminapi.Hop // an attempt is under way
	task     *adminapi.Hop // a call of a workflow has ended, and the run goes on

	spilled bool // it was stored after the attempt in failed
}

// onlyInMemory reports whether the event has failed in the middle of a chain, and was not stored for that step.
func (s *stay) onlyInMemory() bool {
	return s.failed != nil && s.failed.Leg == adminapi.ToStep && s.failed.Travel == adminapi.ShortCircuited && !s.spilled
}

const inChannel = "channel "

func subscriptionOf(h *adminapi.Hop) string { return h.Namespace + "/" + h.Subscription }

// follow moves the event as a hop did.
func (w *whereabouts) follow(h *adminapi.Hop) {
	if w.followJoin(h) {
		return
	}
	at := subscriptionOf(h)
	before := w.at[at]
	if meetsEdit(h) {
		w.followEdit(h)
		return
	}
	if h.Leg != adminapi.FromOutside {
		w.arrived(h)
	}
	if before != nil && h.Leg != adminapi.ToStep && (before.onward != nil || before.failed != nil) {
		w.chain = before.chain
	}
	switch {
	case w.followWorkflow(h):
		return
	case h.Failed():
		if h.Leg == adminapi.ToDeadLetter && before != nil && before.failed != nil {
			return // the failure that made it one says more
		}
		w.at[at] = &stay{since: h.End(), failed: h}
		return
	case h.Ending == adminapi.Unwanted:
		delete(w.at, at)
		w.ends = append(w.ends, adminapi.Now{State: adminapi.Done, Since: h.End(), Text: w.unwanted(h)})
		return
	case h.Ending == adminapi.Repeat:
		w.ends = append(w.ends, adminapi.Now{State: adminapi.Done, Since: h.End(), Text: "this post was a repeat, and began no run"})
		return
	case h.Ending == adminapi.Redriven:
		w.at[at] = &stay{since: h.End(), stored: h}
		return
	case h.Ending == adminapi.Dropped:
		delete(w.at, at)
		now := w.about(at, adminapi.Now{State: adminapi.Gone, Since: h.End(), Text: "it was a dead letter at " + stepOf(h), Because: w.because(before, h)})
		now.Step = cmp.Or(StepName(h.Step), now.Step) // after an edit its subscription may have another step
		w.ends = append(w.ends, now)
		return
	}
	switch h.Leg {
	case adminapi.ToDeadLetter:
		if IsKept(h.Dest) {
			w.at[at] = &stay{since: h.End(), letter: h}
			if before != nil {
				w.at[at].failed = before.failed
			}
			return
		}
		delete(w.at, at)
		now := adminapi.Now{State: adminapi.Dead, Since: h.End(), Text: "its dead letter sink " + Place(h.Dest) + " has it", Because: w.because(before, h)}
		now.Tasks = tasksOf(h)
		w.ends = append(w.ends, w.about(at, now))
		return
	case adminapi.ToSpill:
		if before == nil || before.failed == nil {
			w.at[at] = &stay{since: h.End(), stored: h}
		} else {
			before.spilled = true // it waits for its next attempt
		}
		return
	case adminapi.ToStep:
		if step := stepOf(h); !slices.Contains(w.seen, step) {
			w.seen = append(w.seen, step)
		}
		if h.Onward {
			w.at[at] = &stay{since: h.End(), onward: h}
			return
		}
		w.last = h
	}
	delete(w.at, at)
	w.enter(h)
}

// meetsEdit reports whether a hop is no attempt, but says what an edit has done to the event.
func meetsEdit(h *adminapi.Hop) bool {
	return h.Ending == adminapi.LeftOut || h.Ending == adminapi.WayEnded
}

// followEdit ends the event's stay where it has met an edit. A step that it leaves out has a name if it has failed there.
func (w *whereabouts) followEdit(h *adminapi.Hop) {
	name := adminapi.RemovedStep
	for at, s := range w.at {
		if at != subscriptionOf(h) && (!isSequence(channelOf(h)) || !sameFlow(s.channel(at), channelOf(h))) {
			continue
		}
		if s.stored != nil && s.stored.Leg == adminapi.ToSpill && s.stored.Start.Equal(h.Start) {
			continue // that is where it has gone: the clock does not tell the two hops apart
		}
		if s.failed != nil && s.failed.Leg == adminapi.ToStep && !w.hasStep(channelOf(h), stepOf(s.failed)) {
			name = stepOf(s.failed)
		}
		delete(w.at, at)
	}
	w.reached[subscriptionOf(h)], w.last = h.Start, nil
	if h.Ending == adminapi.LeftOut && !slices.Contains(w.leftOut, name) {
		w.leftOut = append(w.leftOut, name)
	}
}

// hasStep reports whether the flow of a channel has a step with a name.
func (w *whereabouts) hasStep(channel, name string) bool {
	return slices.ContainsFunc(w.Steps, func(s adminapi.Step) bool { return !s.Removed && s.Name == name && sameFlow(s.Channel, channel) })
}

// enter notes for which steps an event was stored.
func (w *whereabouts) enter(h *adminapi.Hop) {
	switch {
	case h.For != "":
		for name := range strings.SplitSeq(h.For, ",") {
			if name == "..." {
				w.ends = append(w.ends, adminapi.Now{State: adminapi.NotKnown, Since: h.End(), Text: "of more Triggers than are remembered"})
				continue
			}
			if w.at[name] != nil {
				w.doubt(h.Dest, h.Start, cameTwice)
			}
			w.at[name] = &stay{since: h.End(), stored: h}
		}
	case stores(h):
		w.at[inChannel+h.Dest] = &stay{since: h.End(), stored: h}
	}
}

// arrived notes that a subscription has the event: the answer that came there is no longer on its way.
func (w *whereabouts) arrived(h *adminapi.Hop) {
	w.reached[subscriptionOf(h)] = h.Start
	if h.Travel != adminapi.Stored {
		w.continueChain(h) // first: after an edit, overtakes would end the stay that tells when the chain began
	}
	w.overtakes(h)
}

// continueChain ends the stay of the answer that a hop has taken straight to the next step.
func (w *whereabouts) continueChain(h *adminapi.Hop) {
	for at, s := range w.at {
		if s.onward != nil && at != subscriptionOf(h) && !s.since.After(h.Start.Add(time.Millisecond)) && answeredWith(s.onward, h) {
			w.chain = s.chain
			delete(w.at, at)
			return
		}
	}
}

// answeredWith reports whether a step's answer is the event of another hop.
func answeredWith(h, next *adminapi.Hop) bool {
	if h.AnswerID != "" {
		return h.AnswerID == next.ID && h.AnswerSource == next.Source
	}
	return h.ID == next.ID && h.Source == next.Source
}

// begun notes an attempt that is under way, unless its hop is there by now.
func (w *whereabouts) begun(h *adminapi.Hop) {
	if last, ok := w.reached[subscriptionOf(h)]; ok && !last.Before(h.Start) {
		return
	}
	w.arrived(h)
	w.at[subscriptionOf(h)] = &stay{since: h.Start, underWay: h}
}

// stepOf returns the display name of a hop's step.
func stepOf(h *adminapi.Hop) string { return cmp.Or(StepName(terminal.Text(h.Step)), Place(h.Dest)) }

func (w *whereabouts) step(subscription string) *adminapi.Step {
	for i := range w.Steps {
		if w.Steps[i].Subscription == subscription && subscription != "" { // a channel without steps has none
			return &w.Steps[i]
		}
	}
	return nil
}

// about adds which step n is about.
func (w *whereabouts) about(subscription string, n adminapi.Now) adminapi.Now {
	n.Subscription = subscription
	if s := w.step(subscription); s != nil {
		n.Step, n.Flow = cmp.Or(s.Name, Place(s.Destination)), cmp.Or(s.Flow, s.Channel)
		if s.Circle != "" && n.Because == "" {
			n.Because = "Triggers answer each other in a circle: " + terminal.Text(s.Circle)
		}
	}
	return n
}

// because returns why an event failed for good.
func (w *whereabouts) because(before *stay, letter *adminapi.Hop) string {
	if before != nil && before.failed != nil {
		return because(before.failed)
	}
	return cmp.Or(strings.TrimSpace(letter.Answer), letter.Why)
}

// because returns why an attempt failed.
func because(h *adminapi.Hop) string {
	why := cmp.Or(h.Why, adminapi.Why(h.Status, h.Error, h.Answer))
	if h.Attempt > 1 {
		return fmt.Sprintf("%s, after %d attempts", why, h.Attempt)
	}
	return why
}

func (w *whereabouts) unwanted(h *adminapi.Hop) string {
	broker, _ := adminapi.FlowOf(h.Dest[strings.IndexByte(h.Dest, '/')+1:])
	if h.Leg == adminapi.FromOutside {
		return "no Trigger of " + broker + " wants it"
	}
	return "no Trigger of " + broker + " wants what " + stepOf(h) + " answered"
}

// done describes an event that has nothing left to do.
func (w *whereabouts) done() adminapi.Now {
	now := adminapi.Now{State: adminapi.Done, Since: w.event.Last(), Text: "nothing is left to do"}
	if first := w.first(); first.Leg != adminapi.FromOutside { // it may have come from a flow that still has it
		if s := w.stepIn(channelOf(first)); s != nil {
			now.Text += " in " + Place(flowOf(s))
		}
	}
	if h := w.last; h != nil && !h.Onward && !h.Answered {
		if s := w.step(subscriptionOf(h)); s != nil && s.Kind == "Sequence" && s.Reply != "" && !s.Edited.After(h.Start) {
			now.Text = stepOf(h) + " answered without an event, which ends the flow"
		}
	}
	return now
}
