package timeline

import (
	"cmp"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/sequence"
)

// This file builds one picture of a run from three sources. The history database covers the run up to its last wait, or its end. The
// stored events show where it waits now. The dispatchers' recent calls show what it is doing now.

// WithRecorded adds runs from the history database to seen.Events, and removes the in-memory events that they duplicate. It keeps an event
// that also passed through a flow without history, because the database has only part of that event's path.
func WithRecorded(seen *adminapi.Seen, recorded *adminapi.Recorded) {
	seen.Reach, seen.More, seen.Next = &recorded.Reach, recorded.More, recorded.Next
	runs := make([]*joined, len(recorded.Runs))
	for i := range runs {
		runs[i] = join(&recorded.Runs[i])
	}
	seen.Events = slices.DeleteFunc(seen.Events, func(e adminapi.Event) bool { return !e.IsRepeat() && share(&e, runs) })
	seen.Stored = slices.DeleteFunc(seen.Stored, func(n adminapi.Now) bool {
		at := slices.IndexFunc(runs, func(r *joined) bool { return r.owns(&n) })
		if at >= 0 {
			runs[at].positions = append(runs[at].positions, n)
		}
		return at >= 0
	})
	var told []adminapi.Event
	for _, r := range runs {
		told = append(told, r.event())
	}
	for _, outer := range runs {
		for i, r := range runs {
			if r != outer && r.startedBy != "" && r.Run.Entry() == outer.Run.Entry() {
				outer.adopt(&told[i], r.startedBy)
			}
		}
		for i := range seen.Events {
			outer.adopt(&seen.Events[i], "")
		}
	}
	// Show the most recently posted event first. If one event started several runs, show the runs in the order in which they started.
	posted := make(map[string]time.Time)
	for _, r := range runs { // runs are sorted latest first, so the earliest start wins
		posted[r.Run.Entry()] = r.Run.Started
	}
	slices.SortStableFunc(told, func(a, b adminapi.Event) int {
		return cmp.Or(posted[b.Run.Entry()].Compare(posted[a.Run.Entry()]), a.Run.Started.Compare(b.Run.Started))
	})
	seen.Events = append(told, seen.Events...)
}

// joined is a run from history, merged with data from the store and from recent calls.
type joined struct {
	adminapi.Event
	calls     map[callKey]int // the index of each call's hop
	positions []adminapi.Now
	whole     bool
	startedBy string
	rounds    rounds
}

// callKey matches a call in history to a recent call. It includes the status because branches may start calls in the same microsecond.
type callKey struct {
	start  int64
	status int
}

func keyOf(h *adminapi.Hop) callKey { return callKey{h.Start.UnixMicro(), h.Status} }

func join(r *adminapi.RecordedRun) *joined {
	uncut := *r
	uncut.Whole = true // joined.event shortens the timeline, after it has counted the rounds
	j := &joined{Event: OfRecorded(&uncut), startedBy: r.StartedBy, calls: make(map[callKey]int), whole: r.Whole}
	j.Hops[0].Inner = r.Inner
	for i := range j.Hops {
		if h := &j.Hops[i]; h.IsCall() {
			j.calls[keyOf(h)] = i
		}
	}
	return j
}

func (r *joined) flow() string { return r.Run.Namespace + "/" + r.Run.Flow }

// isOver reports whether the run has ended for good. A run that became a dead letter does not count, as it may have been redriven.
func (r *joined) isOver() bool {
	return r.Run.Status != history.Unfinished && r.Run.Status != history.Dead && r.Run.Status != history.Unknown
}

// last returns when a finished run ended, or when its dead letter was dropped.
func (r *joined) last() time.Time {
	if r.Run.Status == history.Faulted {
		return r.Run.Updated
	}
	return r.Run.Ended
}

// mayHaveScope reports whether the given scope equals the run's scope, or either scope is unknown. The inner runs of a loop share their id
// and overlap in time, so only the scope tells them apart.
func (r *joined) mayHaveScope(scope string) bool {
	return scope == "" || cmp.Or(r.Run.Scope(), scope) == scope
}

// owns reports whether n, which describes an event found in the store, belongs to this run.
func (r *joined) owns(n *adminapi.Now) bool {
	if n.Flow != r.flow() || n.Entry != r.Run.Entry() || !r.mayHaveScope(n.Scope) {
		return false
	}
	if n.Inner && r.isOver() && (n.Paused || n.Letter != "") {
		return false // n is of another round
	}
	return !r.isOver() || r.Run.Status == history.Cancelled || !n.Since.After(r.last())
}

// hasCall reports whether the run's history includes the call that h records.
func (r *joined) hasCall(h *adminapi.Hop) bool {
	_, has := r.calls[keyOf(h)]
	return has && h.Namespace == r.Run.Namespace && r.mayHaveScope(h.Scope)
}

// mayHave reports whether h could belong to the run, judging by flow, source, scope and time. A Trigger's channel does not name
// its Broker, so a Trigger's hop can match the run of any Broker.
func (r *joined) mayHave(h *adminapi.Hop) bool {
	flow, kind := sequence.OwnerOf(channelOf(h))
	inFlow := cmp.Or(flow, channelOf(h)) == r.flow() || kind == sequence.TriggerKind && r.Run.Kind == sequence.BrokerKind
	return inFlow && h.Namespace == r.Run.Namespace && cmp.Or(h.RunSource, h.Source) == r.Run.Source && r.mayHaveScope(h.Scope) &&
		h.Start.After(r.Run.Started.Add(-clocksDiffer)) && (!r.isOver() || !h.Start.After(r.last()))
}

// runsOf finds the runs in history that the given delivery attempts belong to. A run matches if it recorded one of the attempts. If an
// attempt fits none of the runs found so far, runsOf adds the run of the same flow that started closest in time.
func runsOf(hops []adminapi.Hop, runs []*joined) (own []*joined) {
	for _, r := range runs {
		if slices.ContainsFunc(hops, func(h adminapi.Hop) bool { return r.hasCall(&h) }) {
			own = append(own, r)
		}
	}
	for i := range hops {
		h := &hops[i]
		possible := slices.DeleteFunc(slices.Clone(runs), func(r *joined) bool { return !r.mayHave(h) })
		if len(possible) == 0 || slices.ContainsFunc(possible, func(r *joined) bool { return slices.Contains(own, r) }) {
			continue
		}
		distance := func(r *joined) time.Duration { return h.Start.Sub(r.Run.Started).Abs() }
		nearest := slices.MinFunc(possible, func(a, b *joined) int { return cmp.Compare(distance(a), distance(b)) })
		if h.Leg == adminapi.FromOutside && h.Start.After(nearest.Run.Updated) {
			return own // Stop: h starts a new run with the same id, which history has not recorded yet.
		}
		own = append(own, nearest)
	}
	return own
}

// share copies e's delivery attempts and current positions to the matching runs from history. It returns true if those runs now cover all
// of e, so that e need not be shown separately.
func share(e *adminapi.Event, runs []*joined) (whole bool) {
	hops := slices.Concat(e.Hops, e.UnderWay)
	own := runsOf(hops, runs)
	if len(own) == 0 {
		return false
	}
	whole = true
	for i := range hops {
		h := &hops[i]
		at := slices.IndexFunc(own, func(r *joined) bool { return r.hasCall(h) })
		if at < 0 {
			at = slices.IndexFunc(own, func(r *joined) bool { return r.mayHave(h) })
		}
		if at >= 0 {
			own[at].take(h)
		} else if h.IsCall() && h.Leg == adminapi.ToStep {
			whole = false
		}
	}
	for _, n := range e.Now {
		if n.State == adminapi.Cancelled && len(own) == 1 && own[0].Run.Status == history.Cancelled && n.Flow != own[0].flow() {
			continue // the cancel has found the run at an inner flow
		}
		at := slices.IndexFunc(own, func(r *joined) bool { return n.Flow == r.flow() && !r.isOver() })
		if at < 0 {
			at = slices.IndexFunc(own, func(r *joined) bool { return n.Flow == r.flow() || n.Flow == "" && !r.isOver() })
		}
		if at >= 0 {
			own[at].positions = append(own[at].positions, n)
		} else if n.Flow != "" && n.State != adminapi.Done {
			whole = false
		}
	}
	return whole
}

// take adds an attempt from a dispatcher's memory to the run. If the database has the same attempt, take only fills in details.
func (r *joined) take(h *adminapi.Hop) {
	r.Hops[0].Trace = cmp.Or(r.Hops[0].Trace, h.Trace)
	switch {
	case r.hasCall(h):
		own := &r.Hops[r.calls[keyOf(h)]]
		own.Answer, own.Why = cmp.Or(own.Answer, h.Answer), cmp.Or(h.Why, own.Why)
		own.Slow, own.Pod = h.Slow, h.Pod
		r.Hops[0].Inner = r.Hops[0].Inner || h.Inner
	case r.isOver():
	case h.UnderWay:
		if h.Start.After(r.Run.Updated) || r.Run.Status == history.Unfinished { // Skip an attempt that history shows has ended.
			r.UnderWay = append(r.UnderWay, *h)
		}
	case h.Leg == adminapi.ToStep && h.End().After(r.Run.Updated):
		r.Hops = append(r.Hops, *h)
	}
}

func (r *joined) event() adminapi.Event {
	end := r.Now[0]
	positions := slices.DeleteFunc(r.positions, func(n adminapi.Now) bool {
		switch r.Run.Status {
		case history.Unfinished:
			return false
		case history.Unknown:
			return n.Entry == "" && n.State != adminapi.Done && n.State != adminapi.Dead
		case history.Dead:
			return n.State == adminapi.NotKnown || n.Entry == "" && n.State != adminapi.Dead && !n.Since.After(end.Since)
		case history.Cancelled:
			return n.State != adminapi.Cancelled && n.Letter == ""
		}
		return true
	})
	for i := range positions {
		if positions[i].Seen == nil {
			positions[i].Seen = end.Seen
		}
	}
	if len(positions) > 0 {
		r.Now, positions[0].Caught = positions, end.Caught
	}
	if r.rounds = roundsOf(&r.Event); !r.whole {
		r.Folded = r.rounds.fold(slices.Concat(r.Hops, r.UnderWay))
		r.Shorten()
	}
	return r.Event
}
