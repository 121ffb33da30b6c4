package timeline

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// Hops do not tell everything. An edit moves waiting events to other subscriptions without a hop; a process that
// starts has not seen which branches an event was sent to; and the hops of a dispatcher that is gone are lost. This
// file finds out where the hops leave the event's place open, so that it is said to be not known.

// Left counts the events that a whole flow has in the store.
type Left struct{ Waiting, DeadLetters int64 }

// flowOf returns the flow of a step, or its channel if it is in none.
func flowOf(s *adminapi.Step) string { return cmp.Or(s.Flow, s.Channel) }

// stepIn returns a step of the flow that a channel is or was part of, nil if there is none.
func (w *whereabouts) stepIn(channel string) *adminapi.Step {
	flow, kind := adminapi.FlowOf(channel)
	at := slices.IndexFunc(w.Steps, func(s adminapi.Step) bool {
		return s.Subscription != "" && (s.Channel == channel || flow != "" && s.Flow == flow && s.Kind == kind)
	})
	if at < 0 {
		return nil
	}
	return &w.Steps[at]
}

// sameFlow reports whether two channels are one, or are parts of one Sequence or Parallel.
func sameFlow(a, b string) bool {
	flow, kind := adminapi.FlowOf(a)
	other, otherKind := adminapi.FlowOf(b)
	return a == b || flow != "" && flow == other && kind == otherKind
}

func isSequence(channel string) bool {
	_, kind := adminapi.FlowOf(channel)
	return kind == "Sequence"
}

func channelOf(h *adminapi.Hop) string { return h.Namespace + "/" + h.Channel }

// channel returns the channel in which the event stays.
func (s *stay) channel(at string) string {
	if channel, is := strings.CutPrefix(at, inChannel); is {
		return channel
	}
	if s.stored != nil && s.stored.For != "" {
		return s.stored.Dest
	}
	return channelOf(cmp.Or(s.stored, s.letter, s.failed, s.onward, s.underWay, s.task))
}

// edited reports whether the flow of a channel may have been edited between two times. A zero until is now.
func (w *whereabouts) edited(channel string, since, until time.Time) bool {
	s := w.stepIn(channel)
	return s != nil && s.Edited.After(since) && (until.IsZero() || !s.Edited.After(until) || s.EditedBefore.After(since))
}

// overtakes ends the stays that a hop shows to be over, although it is made for another subscription.
func (w *whereabouts) overtakes(h *adminapi.Hop) {
	here := channelOf(h)
	if s, again := w.at[subscriptionOf(h)]; again && h.Leg == adminapi.ToStep && (h.Travel == adminapi.ShortCircuited || s.letter != nil) {
		w.doubt(here, h.Start, cameTwice)
	}
	for at, s := range w.at {
		switch {
		case !sameFlow(s.channel(at), here):
		case s.letter != nil:
			if at != subscriptionOf(h) && h.Ending != "" && w.edited(here, s.chain, h.Start) && (isSequence(here) || stepOf(s.letter) == stepOf(h)) {
				delete(w.at, at) // the dead letter has moved with its step
			}
		case at == subscriptionOf(h) && s.failed != nil && s.failed.Step == h.Step:
		case !isSequence(here):
			if h.Travel == adminapi.Stored && w.edited(here, s.chain, h.Start) {
				w.doubt(here, s.since, wasEdited)
			}
		case at != subscriptionOf(h) && (!w.certain(s.since) || w.edited(here, s.chain, h.Start)):
			delete(w.at, at) // in a Sequence an event is at one place
		case at != subscriptionOf(h) && h.Leg == adminapi.ToStep && h.Travel == adminapi.Stored && s.onlyInMemory():
			delete(w.at, at) // its chain has begun again
		}
	}
}

// Why the hops of an event may not show all places that it is at.
const (
	wasEdited = "its flow was edited while it waited"
	cameTwice = "it was sent to a step twice under the same id"
	notJoined = "its join has gone on without a branch"
	notSeen   = "its way to other steps is not remembered"
)

// doubt says that an event may be in the flow of a channel, at a place that its hops do not show.
type doubt struct {
	channel string
	since   time.Time
	because string
}

func (w *whereabouts) doubt(channel string, since time.Time, because string) {
	if !slices.ContainsFunc(w.doubts, func(d doubt) bool { return sameFlow(d.channel, channel) }) {
		w.doubts = append(w.doubts, doubt{channel, since, because})
	}
}

// doubtBeginning doubts an event whose first remembered hop is in a flow that sends events to several steps at once.
func (w *whereabouts) doubtBeginning() {
	first := w.first()
	if first.Leg == adminapi.FromOutside || isSequence(channelOf(first)) {
		return
	}
	s := w.stepIn(channelOf(first))
	if s != nil && slices.ContainsFunc(w.Steps, func(other adminapi.Step) bool {
		return flowOf(&other) == flowOf(s) && other.Subscription != s.Subscription
	}) {
		w.doubt(s.Channel, w.event.Last(), notSeen)
	}
}

func (w *whereabouts) first() *adminapi.Hop {
	if len(w.event.Hops) == 0 {
		return &w.event.UnderWay[0]
	}
	return &w.event.Hops[0]
}

// doubtEdits takes out the stays of events that waited while their Parallel or channel was edited. Each branch had a
// copy of the event, and the hops do not tell which copy has moved where.
func (w *whereabouts) doubtEdits() {
	for _, at := range slices.Sorted(maps.Keys(w.at)) {
		s := w.at[at]
		channel := s.channel(at)
		if s.letter != nil || s.underWay != nil || isSequence(channel) || !w.edited(channel, s.chain, time.Time{}) {
			continue
		}
		if at != inChannel+channel || len(w.unreached(channel, s)) > 0 || w.stepIn(channel).Channel != channel {
			w.doubt(channel, s.since, wasEdited)
		}
		delete(w.at, at)
	}
}

// passesOver reports whether a step is the filter of a Parallel's branch that was removed before the event came.
func (w *whereabouts) passesOver(filter *adminapi.Step, s *stay) bool {
	return filter.Kind == "Parallel" && !filter.Edited.After(s.chain) && slices.ContainsFunc(w.Steps, func(branch adminapi.Step) bool {
		return branch.Removed && branch.Channel == filter.Reply && sameFlow(branch.Channel, filter.Channel)
	})
}

// moved reports whether an edit of its Sequence may have given a waiting event another subscription. An event that
// no step has had begins at the first step, whichever that is.
func (w *whereabouts) moved(at string, s *stay) bool {
	channel := s.channel(at)
	if at == inChannel+channel && (strings.HasSuffix(channel, "-0") || len(w.unreached(channel, s)) == 0) {
		return false
	}
	return isSequence(channel) && (w.edited(channel, s.chain, time.Time{}) || w.isRedrivenElsewhere(at, s))
}

// isRedrivenElsewhere reports whether a dead letter was sent again at a subscription that no longer has its step.
func (w *whereabouts) isRedrivenElsewhere(at string, s *stay) bool {
	step := w.step(at)
	return s.stored != nil && s.stored.Ending == adminapi.Redriven && step != nil && !step.Edited.IsZero() && step.Name != stepOf(s.stored)
}

// afterEdit is where an event is that waited while its Sequence was edited. It waits for the step that it has failed
// at, whichever number that has now; of another event the hops do not tell which step it was stored for.
func (w *whereabouts) afterEdit(channel string, s *stay) adminapi.Now {
	flow := w.stepIn(channel)
	for i := range w.Steps {
		if step := &w.Steps[i]; s.failed != nil && !step.Removed && sameFlow(step.Channel, channel) && step.Destination == s.failed.Dest {
			return w.about(step.Subscription, w.afterFailure(step.Subscription, s))
		}
	}
	if !w.certain(s.since) {
		return w.lost("", s.since)
	}
	return adminapi.Now{State: adminapi.Waiting, Since: s.since, Flow: flow.Flow, Text: "for a step of " + Place(flow.Flow), Because: wasEdited}
}

// settling is how long the store may take to count an event, or the hops to show that it has gone on.
const settling = 5 * time.Second

// checked returns n, unless n says that the event waits in a flow in which the store has no event. Then a dispatcher
// has delivered it whose hops are not at hand.
func (w *whereabouts) checked(n adminapi.Now) adminapi.Now {
	s := w.step(n.Subscription)
	if n.State != adminapi.Waiting || s == nil || w.Backlog == nil || w.Left == nil || w.Now.Sub(n.Since) < settling || len(w.event.UnderWay) > 0 {
		return n
	}
	if own := w.Backlog(s); own == nil || own.Lag+own.Later > 0 {
		return n
	}
	if left, known := w.Left(s); !known || left.Waiting > 0 {
		return n
	}
	return w.about(n.Subscription, w.lost(n.Subscription, n.Since))
}

// withDoubts adds to the places of an event that others are not known, unless the store has nothing in those flows.
// It adds nothing where the event is known not to be done, and nothing that it waited for is in doubt.
func (w *whereabouts) withDoubts(all []adminapi.Now) []adminapi.Now {
	open := slices.ContainsFunc(all, func(n adminapi.Now) bool {
		return n.State != adminapi.Done && n.State != adminapi.Faulted && n.State != adminapi.Gone
	})
	for _, d := range w.doubts {
		s := w.stepIn(d.channel)
		if s == nil || open && d.because != wasEdited {
			continue
		}
		n := adminapi.Now{State: adminapi.NotKnown, Since: d.since, Flow: flowOf(s), Text: "since " + Clock(d.since, w.Now), Because: d.because}
		var left Left
		known := false
		if w.Left != nil {
			left, known = w.Left(s)
		}
		switch {
		case !known:
		case left.Waiting > 0:
			n.Text += "; " + waits(left.Waiting) + " in " + Place(n.Flow)
		case left.DeadLetters > 0 && !open:
			n.Text += "; no event waits in " + Place(n.Flow) + ", which has dead letters"
		default:
			continue
		}
		all = append(all, n)
	}
	// That one of its ways has ended does not make an event done.
	done := func(n adminapi.Now) bool { return n.State == adminapi.Done }
	if slices.ContainsFunc(all, func(n adminapi.Now) bool { return !done(n) }) {
		all = slices.DeleteFunc(all, done)
	}
	return all
}
