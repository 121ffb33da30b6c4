package engine

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/lineage"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A process with outdated flow files must not run an event of a newer flow version, because it would skip the new steps. The
// event is requeued like a retry, so it eventually reaches a process that has the new version.

const (
	// shareTimeout limits how long startup or a flow change waits to write the flow versions to the payload store.
	shareTimeout = 3 * time.Second
	// maxBehindPause caps the backoff of an event that waits for a newer flow version, so that it continues soon after an update.
	maxBehindPause = 8 * time.Second
	// While an event is younger than behindEarly, its backoff is capped at behindPauseEarly. Each retry is a chance to reach a process that
	// has the newer flow version. Also, a longer delay would need a new log to wait in, and other processes take seconds to discover it.
	behindPauseEarly = 2 * time.Second
	behindEarly      = 2 * time.Minute
	// maxUnknownVersionWait is far longer than an edit takes to reach all dispatchers of a cluster.
	maxUnknownVersionWait = 2 * time.Minute
)

// ShareVersions announces the new table's flow versions to other processes. Call it before that table replaces the former one.
func (eng *Engine) ShareVersions(ctx context.Context, former, next *flow.Table) {
	if eng.Claims == nil {
		return
	}
	eng.Versions.Edit(eng.Claims.Room(), former, next)
	ctx, cancel := context.WithTimeout(ctx, shareTimeout)
	defer cancel()
	err := eng.Versions.Flush(ctx)
	eng.mu.Lock()
	defer eng.mu.Unlock()
	if err == nil || eng.closed {
		return
	}
	eng.Logger.Warn("the payload store has not noted all versions of flows yet; trying again", "error", err)
	eng.Loop("order of versions", func(ctx context.Context) {
		for pauses := (sleep.Backoff{First: time.Second, Max: maxBehindPause}); pauses.Wait(ctx); {
			if eng.Versions.Flush(ctx) == nil {
				return
			}
		}
	})
}

// ReleaseVersions unblocks events that wait for a newer version of the selected flows, by declaring this process's version the newest. It
// returns false if none of these flows has its versions tracked across processes.
func (eng *Engine) ReleaseVersions(ctx context.Context, want func(*flow.Channel, *flow.Subscription) bool) (found bool, _ error) {
	v := eng.Tables.Current()
	for s := range v.Steps() {
		wanted := want(s.Channel, s.Subscription)
		// A Parallel versions its branches and its filters separately. If a filter is selected, select the branches too.
		if first := v.ByName(s.Namespace, s.Part.Flow); s.IsBranch() && first != nil {
			wanted = wanted || slices.ContainsFunc(first.Subscriptions, func(filter *flow.Subscription) bool { return want(first, filter) })
		}
		if !eng.Versions.InUse() || s.Part.Number > 0 || !wanted || eng.Versions.Own(v, s) == "" {
			continue
		}
		if err := eng.Versions.Release(ctx, v, s); err != nil {
			return true, err
		}
		found = true
	}
	return found, nil
}

// awaitVersion makes the event wait if its flow version is newer than this process's. Otherwise it returns Undecided.
func (t *task) awaitVersion(s *flow.Step) Outcome {
	if !t.r.eng.Versions.InUse() {
		return Outcome{}
	}
	at := t.at
	switch {
	case at.Leg == flow.ToDeadLetter, at.Leg == flow.ToSpill, at.Leg == flow.ToStep && s.StoppedHere():
		return Outcome{}
	case s.Workflow != nil && (at.Leg != flow.ToStep || t.workspace != nil || at.Event.Type == flow.StoredRunType):
		return Outcome{} // no need to wait: a started run carries its own copy of the workflow definition
	}
	e := lineage.Event{Steps: at.Steps, Received: t.in.received}
	if s.Workflow == nil {
		e.Follows = flow.WayOf(at.Event).Order()
		e.Steps = cmp.Or(e.Steps, e.Follows)
	}
	// If e.Stored is recent, IsNewer takes an unknown list of steps for a newer flow version. That would be wrong for an event that an edit
	// moved to step 0's log: its record lists only the remaining steps, say [b c] of [a b c]. So leave e.Stored unset in that case.
	isRest := e.Steps != e.Follows && s.Part.Number == 0 && strings.HasSuffix(string(e.Follows), string(e.Steps))
	if t.in.lease == nil && at.Steps == t.in.steps && !isRest && !t.in.view().IsRedriven() {
		e.Stored = t.in.due
	}
	return t.awaitNewer(s, e)
}

// awaitOtherVersion is like awaitVersion, for a flow version that does not come from the task's own record.
func (t *task) awaitOtherVersion(s *flow.Step, version flow.Steps) Outcome {
	switch {
	case t.r.eng.Versions.InUse():
		return t.awaitNewer(s, lineage.Event{Steps: version, Received: t.in.received})
	// On a cluster, versions have no shared order. An unknown one may be long gone rather than on its way, so the wait is limited.
	case !t.view.Knows(s, version) && time.Since(t.in.received) < maxUnknownVersionWait:
		return waitFor(action{wait: behindPauseEarly, stuck: true, stays: true})
	}
	return Outcome{}
}

// awaitNewer makes the task wait if e describes a newer flow version than this process's. Otherwise it returns Undecided.
func (t *task) awaitNewer(s *flow.Step, e lineage.Event) Outcome {
	eng, at := t.r.eng, t.at
	if !eng.Versions.IsNewer(t.r.work, t.view, s, e) {
		return Outcome{}
	}
	if eng.Warner.MayWarn("behind " + s.Namespace + "/" + cmp.Or(s.Part.Flow, s.Name)) {
		eng.Logger.Warn("this process is behind: events of a newer version of a flow wait for a process that has it. "+
			`Give this one the same files, or run "sidestep release FLOW" if its files are the right ones`, "subscription", s.FullName())
	}
	pause := maxBehindPause
	if age := time.Since(cmp.Or(e.Stored, t.in.due, t.in.received)); age < behindEarly {
		pause = min(max(age/2, editPoll), behindPauseEarly)
	}
	if left := UntilDue(at.Event); left > 0 && at.Leg == flow.ToStep {
		pause = sidelog.NextPause(left)
	}
	// A redelivered workflow record must wait in memory, not move to a side log. The run needs this very record to look up the calls that
	// it completed before a crash.
	stays := s.Workflow != nil && t.in.view().Origin().Again
	return waitFor(action{wait: max(pause, time.Until(at.Tried.NotBefore)), stuck: true, stays: stays})
}
