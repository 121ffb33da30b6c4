package timeline

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// An event's recorded delivery attempts (hops) can be incomplete. A change to a flow moves waiting events without recording a
// hop, and a dispatcher loses its hops when it restarts or dies. This file detects such cases, and reports the event's position
// as not known.

// Left holds the numbers of waiting events and of dead letters that are stored for a flow, over all its steps.
type Left struct{ Waiting, DeadLetters int64 }

// flowOf returns the name of a step's flow. For a step outside any flow, it returns the name of the step's channel.
func flowOf(s *adminapi.Step) string { return cmp.Or(s.Flow, s.Channel) }

// stepIn finds the flow that a channel belongs to, or used to belong to. It returns any one step of that flow, or nil.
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

// sameFlow reports whether two channels are identical or belong to the same flow.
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

// channel returns the name of the channel that the event is in. The argument is s's key in the map whereabouts.at.
func (s *stay) channel(at string) string {
	if channel, is := strings.CutPrefix(at, inChannel); is {
		return channel
	}
	if s.stored != nil && s.stored.For != "" {
		return s.stored.Dest
	}
	return channelOf(cmp.Or(s.stored, s.letter, s.failed, s.onward, s.underWay, s.task))
}

// edited reports whether the flow of a channel may have been edited between two times. A zero end time means now.
func (w *whereabouts) edited(channel string, since, until time.Time) bool {
	s := w.stepIn(channel)
	return s != nil && s.Edited.After(since) && (until.IsZero() || !s.Edited.After(until) || s.EditedBefore.After(since))
}

// overtakes deletes the event's earlier positions from w.at, if the newer attempt h shows that the event has moved on from them.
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
				delete(w.at, at) // A change to the flow has moved the dead letter to h's subscription.
			}
		case at == subscriptionOf(h) && s.failed != nil && s.failed.Step == h.Step:
		case !isSequence(here):
			if h.Travel == adminapi.Stored && w.edited(here, s.chain, h.Start) {
				w.doubt(here, s.since, wasEdited)
			}
		case at != subscriptionOf(h) && (!w.certain(s.since) || w.edited(here, s.chain, h.Start)):
			delete(w.at, at) // The event has moved on to h's step, and cannot be at two steps of a Sequence.
		case at != subscriptionOf(h) && h.Leg == adminapi.ToStep && h.Travel == adminapi.Stored && s.onlyInMemory():
			delete(w.at, at) // This position was only in memory, and the event has since been redelivered from the log.
		}
	}
}

// Reasons, shown to the user, why we may have lost track of an event.
const (
	wasEdited = "its flow was edited while it waited"
	cameTwice = "it was sent to a step twice under the same id"
	notJoined = "its join has gone on without a branch"
	notSeen   = "its way to other steps is not remembered"
)

// doubt records that we may have lost track of the event, which could be at any step of this channel's flow.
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

// doubtBeginning checks whether we missed the event's first delivery attempts. If so, and its flow fans out, the event may also be in
// branches that we never saw. Its location is then marked as uncertain.
func (w *whereabouts) doubtBeginning() {
	first := w.first()
	if first.Leg == adminapi.FromOutside || isSequence(channelOf(first)) {
		return
	}
	s := w.stepIn(channelOf(first))
	if s != nil && slices.ContainsFunc(w.Steps, func(other adminapi.Step) bool {
		return flowOf(&other) == flowOf(s) && other.Subscription != s.Subscription
	}) && !w.sawEachBranch(s) {
		w.doubt(s.Channel, w.event.Last(), notSeen)
	}
}

// sawEachBranch reports whether s is a step of a Parallel, and the event was seen at each branch or its filter.
func (w *whereabouts) sawEachBranch(s *adminapi.Step) bool {
	reached := func(s adminapi.Step) bool { return !w.reached[s.Subscription].IsZero() }
	for _, branch := range w.Steps {
		isFilter := func(filter adminapi.Step) bool { return filter.Reply == branch.Channel && reached(filter) }
		if flowOf(&branch) == flowOf(s) && branch.Subscription != "" && !reached(branch) && !slices.ContainsFunc(w.Steps, isFilter) {
			return false
		}
	}
	return s.Kind == "Parallel"
}

func (w *whereabouts) first() *adminapi.Hop {
	if len(w.event.Hops) == 0 {
		return &w.event.UnderWay[0]
	}
	return &w.event.Hops[0]
}

// doubtEdits marks a waiting event's position as unknown if its Parallel or channel was edited meanwhile. An edit can move the event to
// another branch without leaving a record.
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

// passesOver reports whether the event skips a Parallel's filter step. It does if the filter's branch was removed before the event
// arrived.
func (w *whereabouts) passesOver(filter *adminapi.Step, s *stay) bool {
	return filter.Kind == "Parallel" && !filter.Edited.After(s.chain) && slices.ContainsFunc(w.Steps, func(branch adminapi.Step) bool {
		return branch.Removed && branch.Channel == filter.Reply && sameFlow(branch.Channel, filter.Channel)
	})
}

// moved reports whether a Sequence was edited while the event waited in it, so that the event's step may now belong to another
// subscription. It returns false for an event that is still in the first channel, which simply begins at the new first step.
func (w *whereabouts) moved(at string, s *stay) bool {
	channel := s.channel(at)
	if at == inChannel+channel && (strings.HasSuffix(channel, "-0") || len(w.unreached(channel, s)) == 0) {
		return false
	}
	return isSequence(channel) && (w.edited(channel, s.chain, time.Time{}) || w.isRedrivenElsewhere(at, s))
}

// isRedrivenElsewhere reports whether the event is a redriven dead letter whose step has moved. That is, the flow was edited, and the
// subscription where the event failed now calls a different step.
func (w *whereabouts) isRedrivenElsewhere(at string, s *stay) bool {
	step := w.step(at)
	return s.stored != nil && s.stored.Ending == adminapi.Redriven && step != nil && !step.Edited.IsZero() && step.Name != stepOf(s.stored)
}

// afterEdit locates an event that was waiting while its Sequence was edited. If the event waits for a retry, we look for the step that now
// has the URL of the failed call. Otherwise we can only say that it is somewhere in the flow.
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

// reportingDelay is how long it may take for an event's progress to show in the backlog counts and the recorded attempts.
const reportingDelay = 5 * time.Second

// checked verifies a "waiting" position against the flow's backlog. If the backlog is empty, the event was delivered without our seeing
// it, so the position becomes "not known".
func (w *whereabouts) checked(n adminapi.Now) adminapi.Now {
	s := w.step(n.Subscription)
	if n.State != adminapi.Waiting || s == nil || w.Backlog == nil || w.Left == nil || w.Now.Sub(n.Since) < reportingDelay || len(w.event.UnderWay) > 0 {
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

// withDoubts appends a "not known" result for each flow in which we may have lost track of the event (w.doubts). It skips a flow that is
// empty, since the event cannot be there. If we already found the event unfinished somewhere, it considers only flows that were edited.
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
	// An event is done only when all its branches are. So if any branch is not done, drop the results that say "done".
	done := func(n adminapi.Now) bool { return n.State == adminapi.Done }
	if slices.ContainsFunc(all, func(n adminapi.Now) bool { return !done(n) }) {
		all = slices.DeleteFunc(all, done)
	}
	return all
}
