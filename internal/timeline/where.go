package timeline

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/adminapi"
	"github.com/sidestep-dev/sidestep/internal/terminal"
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
		all[i].ID, all[i].Seen = e.ID(), w.seen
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
	if h.Leg != adminapi.FromOutside {
		w.arrived(h)
	}
	if before != nil && h.Leg != adminapi.ToStep && (before.onward != nil || before.failed != nil) {
		w.chain = before.chain
	}
	switch {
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
	case h.Ending == adminapi.Redriven:
		w.at[at] = &stay{since: h.End(), stored: h}
		return
	case h.Ending == adminapi.Dropped:
		delete(w.at, at)
		now := adminapi.Now{State: adminapi.Gone, Since: h.End(), Text: "it was a dead letter at " + stepOf(h), Because: w.because(before, h)}
		w.ends = append(w.ends, w.about(at, now))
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
	w.overtakes(h)
	if h.Travel == adminapi.Stored {
		return
	}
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
func stepOf(h *adminapi.Hop) string { return cmp.Or(terminal.Text(h.Step), Place(h.Dest)) }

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
	if h := w.last; h != nil && !h.Onward {
		if s := w.step(subscriptionOf(h)); s != nil && s.Kind == "Sequence" && s.Reply != "" {
			now.Text = stepOf(h) + " answered without an event, which ends the flow"
		}
	}
	return now
}

// places says in words where a stay has the event, and why. In a channel that is a place for each subscription that
// has yet to get it.
func (w *whereabouts) places(at string, s *stay) []adminapi.Now {
	channel := s.channel(at)
	switch {
	case s.letter == nil && s.underWay == nil && s.onward == nil && w.moved(at, s):
		return []adminapi.Now{w.afterEdit(channel, s)}
	case at == inChannel+channel:
		return w.inChannel(channel, s)
	}
	return []adminapi.Now{w.now(at, s)}
}

// now says in words why an event stays at a subscription.
func (w *whereabouts) now(at string, s *stay) adminapi.Now {
	switch {
	case s.underWay != nil:
		return w.about(at, w.atStep(s.underWay))
	case s.letter != nil:
		return w.deadLetter(at, s)
	case s.stored != nil:
		return w.about(at, w.waiting(at, s))
	case s.onward != nil:
		return w.about(at, w.between(s))
	}
	return w.about(at, w.afterFailure(at, s))
}

// atStep describes an event during an attempt.
func (w *whereabouts) atStep(h *adminapi.Hop) adminapi.Now {
	step, took := stepOf(h), w.Now.Sub(h.Start)
	n := adminapi.Now{State: adminapi.AtStep, Since: h.Start}
	switch {
	case h.Leg == adminapi.ToReply:
		n.Text = "the answer of " + step + " is being sent to " + Place(h.Dest) + " since " + terminal.Age(took)
		return n
	case h.Leg == adminapi.ToDeadLetter:
		n.Text = "at the dead letter sink " + Place(h.Dest) + " since " + terminal.Age(took)
		if stores(h) {
			n.Text = "failed for good at " + step + ", and is being stored as a dead letter since " + terminal.Age(took)
		}
		return n
	case h.Leg == adminapi.ToSpill:
		n.Text = "being stored for " + step + " since " + terminal.Age(took)
		return n
	case h.Called == nil:
		n.State, n.Text = adminapi.Waiting, "for its turn at "+step+", which has as many events as it takes at a time"
		return n
	}
	n.Since = *h.Called
	n.Text = "at " + step + " since " + terminal.Age(w.Now.Sub(n.Since))
	if h.Steps > 1 {
		n.Text = "at " + step + ", or at a step after it in the same pod, since " + terminal.Age(took)
	}
	if h.Timeout > 0 && h.Steps <= 1 {
		until := n.Since.Add(h.Timeout)
		n.Until = &until
	}
	if h.Attempt > 1 {
		n.Because = fmt.Sprintf("it is attempt %d", h.Attempt)
	}
	return n
}

// certain reports whether nothing can have happened to the event since a time that is not remembered.
func (w *whereabouts) certain(since time.Time) bool { return !since.Before(w.Since) }

// lost describes an event whose later hops may be forgotten.
func (w *whereabouts) lost(at string, since time.Time) adminapi.Now {
	n := adminapi.Now{State: adminapi.NotKnown, Since: since, Text: "since " + Clock(since, w.Now)}
	s := w.step(at)
	if s == nil || w.Backlog == nil {
		return n
	}
	name := cmp.Or(terminal.Text(s.Name), Place(s.Destination))
	switch s = w.Backlog(s); {
	case s == nil:
	case s.Lag+s.Later == 0:
		n.Text += "; no event waits at " + name
	default:
		n.Text += "; " + waits(s.Lag+s.Later) + " at " + name
	}
	return n
}

func waits(n int64) string {
	if n == 1 {
		return "1 event waits"
	}
	return fmt.Sprintf("%d events wait", n)
}

// waiting describes an event that is stored for a step.
func (w *whereabouts) waiting(at string, s *stay) adminapi.Now {
	n := adminapi.Now{State: adminapi.Waiting, Since: s.since}
	due := s.stored.Due
	if due != nil && due.After(w.Now) {
		n.Text, n.Next = "due at "+Clock(*due, w.Now)+", in "+terminal.Age(due.Sub(w.Now)), due
		return n
	}
	if !w.certain(s.since) && (due == nil || !w.certain(*due)) {
		return w.lost(at, s.since)
	}
	step := w.step(at)
	if step == nil {
		n.Text = "for " + Place(at) + ", which is removed"
		return n
	}
	name := cmp.Or(terminal.Text(step.Name), Place(step.Destination))
	n.Text = "for " + name
	if s.stored.Ending == adminapi.Redriven {
		n.Text += ", to which it was sent again"
	}
	w.explain(&n, name, step)
	return n
}

// explain says why an event waits for a step.
func (w *whereabouts) explain(n *adminapi.Now, name string, s *adminapi.Step) {
	switch {
	case s.Paused:
		n.Paused, n.Text, n.Next = true, name+" is paused", nil
		return
	case s.Problem != "":
		n.Because, n.Next = s.Problem, nil
		return
	}
	if w.Backlog != nil && n.Because == "" {
		if s = w.Backlog(s); s != nil && s.Lag > 1 {
			n.Because = waits(s.Lag) + " there"
		}
	}
}

// inChannel describes an event that is in a channel for each of its subscriptions.
func (w *whereabouts) inChannel(channel string, s *stay) (all []adminapi.Now) {
	switch at := slices.IndexFunc(w.Steps, func(step adminapi.Step) bool { return step.Channel == channel }); {
	case at < 0:
		lost := w.lost("", s.since)
		lost.Because = "it was stored in " + Place(channel) + ", which is removed or in another namespace"
		if slices.ContainsFunc(w.event.Hops, func(h adminapi.Hop) bool { return channelOf(&h) == channel && h.Start.After(s.stored.Start) }) {
			return nil // it has gone on from there
		}
		return []adminapi.Now{lost}
	case w.Steps[at].Subscription == "":
		return []adminapi.Now{{State: adminapi.Done, Since: s.since, Text: "it is in " + Place(channel) + ", which has no step"}}
	}
	for _, subscription := range w.unreached(channel, s) {
		all = append(all, w.about(subscription, w.waiting(subscription, s)))
	}
	return all
}

// unreached returns the subscriptions of a channel that have not had the event since it was stored there.
func (w *whereabouts) unreached(channel string, s *stay) (all []string) {
	for i := range w.Steps {
		step := &w.Steps[i]
		if had, ok := w.reached[step.Subscription]; step.Channel == channel && (!ok || had.Before(s.stored.Start)) && !w.passesOver(step, s) {
			all = append(all, step.Subscription)
		}
	}
	return all
}

// between describes an event that has left a step and is not at the next one.
func (w *whereabouts) between(s *stay) adminapi.Now {
	h := s.onward
	if !w.certain(s.since) {
		return w.lost("", s.since)
	}
	n := adminapi.Now{State: adminapi.AtStep, Since: s.since, Text: "the answer of " + stepOf(h) + " goes on"}
	if w.Now.Sub(s.since) > 2*time.Second {
		n.State, n.Text = adminapi.Waiting, "the answer of "+stepOf(h)+" waits until it can go on"
	}
	return n
}

// afterFailure describes an event whose last attempt has failed.
func (w *whereabouts) afterFailure(at string, s *stay) adminapi.Now {
	h := s.failed
	step := stepOf(h)
	n := adminapi.Now{State: adminapi.Waiting, Since: s.since, Because: because(h), Text: "for its next attempt at " + step}
	if h.Leg == adminapi.ToReply {
		n.Text = "for its next attempt to send the answer of " + step + " to " + Place(h.Dest)
	}
	next := s.since.Add(h.Pause)
	switch {
	case h.Final:
		n.State, n.Text = adminapi.AtStep, "failed for good at "+step+", and becomes a dead letter"
		if !w.certain(s.since) {
			return w.lost(at, s.since)
		}
		return n
	case !w.certain(next):
		return w.lost(at, s.since)
	case h.Pause > 0:
		n.Next = &next
	}
	if now := w.step(at); now != nil {
		w.explain(&n, step, now)
	}
	return n
}

// Clock formats a time of the day, with the date if that is far from now.
func Clock(t, now time.Time) string {
	t = t.Local()
	if d := now.Sub(t); d > 12*time.Hour || d < -12*time.Hour {
		return t.Format("2 Jan 15:04")
	}
	return t.Format(time.TimeOnly)
}
