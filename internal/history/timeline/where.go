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

// Known holds the facts, other than an event's hops, that are needed to locate the event.
type Known struct {
	// Steps lists the steps of all flows.
	Steps []adminapi.Step
	// Since is how far back the dispatchers' record of delivery attempts is complete. Older attempts may be missing.
	Since time.Time
	// Now is when the in-flight attempts were queried.
	Now time.Time
	// Backlog returns a step with its backlog counts. If the counts are unavailable, Backlog is nil or returns nil.
	Backlog func(*adminapi.Step) *adminapi.Step
	// Left counts the stored events of a step's flow. If it is nil or returns false, the counts are unknown.
	Left func(*adminapi.Step) (Left, bool)
	// Letters lists the stored dead letters, and reports whether the list is complete for this event. It may be nil.
	Letters func() ([]adminapi.DeadLetter, bool)
	// Joins lists joins, each with its waiting events that match the WaitChoice. It may be nil.
	Joins func(adminapi.WaitChoice) ([]adminapi.Join, error)

	waits func() ([]adminapi.Join, bool) // calls Joins once for all events, and caches the result
}

// Where works out where an event is now. Each result, called a position, is something like "waiting for a retry at step pay". An event that
// was sent to several steps has several positions.
//
// Where goes through the event's delivery attempts (hops) in order, and updates the positions after each one.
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
		for _, now := range w.positions(subscription, w.at[subscription]) {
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

// whereabouts is the working state of Where. It tracks where one event is while Where goes through its delivery attempts.
type whereabouts struct {
	*Known
	event *adminapi.Event
	// at records where the event currently is, keyed by subscription. If it is still unread in a channel, the key is "channel NAME".
	at map[string]*stay
	// reached is when each subscription last received the event.
	reached map[string]time.Time
	ends    []adminapi.Now // final outcomes that are more specific than "done"
	doubts  []doubt
	chain   time.Time                // when the current series of direct step-to-step calls began; see stay.chain
	parts   map[string]*adminapi.Hop // hops that handed a part to a join, keyed by join key
	seen    []string
	leftOut []string
	last    *adminapi.Hop // the last step call whose answer was not forwarded
}

// stay is an event's state at one subscription or channel. The state depends on which of the *adminapi.Hop fields are set.
type stay struct {
	since time.Time
	// Steps can pass an event directly to each other, without storing it. chain is when the current series of such calls began. The event
	// follows the version of the flow from that time.
	chain time.Time

	stored   *adminapi.Hop // the event was stored, and is waiting
	failed   *adminapi.Hop // an attempt has failed
	onward   *adminapi.Hop // a step has answered, and the answer is being forwarded
	letter   *adminapi.Hop // the event is a stored dead letter; its last attempt is in stay.failed
	underWay *adminapi.Hop // an attempt is in flight
	task     *adminapi.Hop // a workflow's call has ended, and the run continues

	spilled bool // the event was stored after its failed attempt
}

// onlyInMemory reports whether a step failed on an event that it got directly from the previous step, and the event has not been written to
// the failing step's log since.
func (s *stay) onlyInMemory() bool {
	return s.failed != nil && s.failed.Leg == adminapi.ToStep && s.failed.Travel == adminapi.ShortCircuited && !s.spilled
}

const inChannel = "channel "

func subscriptionOf(h *adminapi.Hop) string { return h.Namespace + "/" + h.Subscription }

// follow updates the event's positions for one hop.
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
			return // Sending the dead letter failed too. Keep the step's own failure, which is more informative.
		}
		if h.Leg == adminapi.ToStep && h.Status != 0 && !w.hasStep(channelOf(h), stepOf(h)) {
			w.see(h)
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
		now.Step = cmp.Or(StepName(h.Step), now.Step) // Prefer the recorded name, as the flow may have changed since.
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
		if now.Tasks = tasksOf(h); before != nil && before.failed != nil {
			now.Answer = before.failed.Answer
		}
		w.ends = append(w.ends, w.about(at, now))
		return
	case adminapi.ToSpill:
		if before == nil || before.failed == nil {
			w.at[at] = &stay{since: h.End(), stored: h}
		} else {
			before.spilled = true // The event was stored for a retry, so it keeps its position at the failed step.
		}
		return
	case adminapi.ToStep:
		w.see(h)
		if h.Travel == adminapi.InPod {
			w.last = nil // The previous step did answer, but only the sidecar saw that answer.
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

// see adds h's step to the list of steps that have received the event.
func (w *whereabouts) see(h *adminapi.Hop) {
	if step := stepOf(h); !slices.Contains(w.seen, step) {
		w.seen = append(w.seen, step)
	}
}

// meetsEdit reports whether h records that a change to the flow made the event skip a step or end early.
func meetsEdit(h *adminapi.Hop) bool {
	return h.Ending == adminapi.LeftOut || h.Ending == adminapi.WayEnded
}

// followEdit handles an event that skipped a step, or ended early, because its flow was edited. It forgets where the event was waiting, and
// adds the skipped step to w.leftOut. We know that step's name only if an earlier call to it failed.
func (w *whereabouts) followEdit(h *adminapi.Hop) {
	name := adminapi.RemovedStep
	for at, s := range w.at {
		if at != subscriptionOf(h) && (!isSequence(channelOf(h)) || !sameFlow(s.channel(at), channelOf(h))) {
			continue
		}
		if s.stored != nil && s.stored.Leg == adminapi.ToSpill && s.stored.Start.Equal(h.Start) {
			// The timestamps are equal, but the event was stored here after h. So it is still here.
			continue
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

// hasStep reports whether a channel's flow still contains the named step.
func (w *whereabouts) hasStep(channel, name string) bool {
	return slices.ContainsFunc(w.Steps, func(s adminapi.Step) bool { return !s.Removed && s.Name == name && sameFlow(s.Channel, channel) })
}

// enter records where the event waits after h has stored it: at one or more Triggers, or in a channel.
func (w *whereabouts) enter(h *adminapi.Hop) {
	switch {
	case h.For != "":
		for name := range strings.SplitSeq(h.For, ",") {
			if name == "..." {
				w.ends = append(w.ends, adminapi.Now{State: adminapi.NotKnown, Since: h.End(), Text: "at more Triggers than are remembered"})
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

// arrived records that the event has reached h's subscription, and deletes the event's previous position.
func (w *whereabouts) arrived(h *adminapi.Hop) {
	w.reached[subscriptionOf(h)] = h.Start
	if h.Travel != adminapi.Stored {
		// Call this first: it reads the previous step's entry in w.at, and w.overtakes may delete that entry.
		w.continueChain(h)
	}
	w.overtakes(h)
}

// continueChain finds the step that passed its answer directly to hop h, and records that the event has left that step.
func (w *whereabouts) continueChain(h *adminapi.Hop) {
	for at, s := range w.at {
		if s.onward != nil && at != subscriptionOf(h) && !s.since.After(h.Start.Add(time.Millisecond)) && answeredWith(s.onward, h) {
			w.chain = s.chain
			delete(w.at, at)
			return
		}
	}
}

// answeredWith reports whether the event that the attempt "next" delivers is the step's response to attempt h.
func answeredWith(h, next *adminapi.Hop) bool {
	if h.AnswerID != "" {
		return h.AnswerID == next.ID && h.AnswerSource == next.Source
	}
	return h.ID == next.ID && h.Source == next.Source
}

// begun records that the event is now at the step that attempt h is calling. It ignores h if that attempt is known to have finished.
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
		if w.Steps[i].Subscription == subscription && subscription != "" { // "" would match a channel without subscribers
			return &w.Steps[i]
		}
	}
	return nil
}

// about fills in the subscription, step and flow of n.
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

// because returns the reason why an event became a dead letter.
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
	now := adminapi.Now{State: adminapi.Done, Since: w.event.Last(), Text: "it has reached its end"}
	// If the event came from another flow, it may still be running there. So name the flow in which it has ended.
	if first := w.first(); first.Leg != adminapi.FromOutside {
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
