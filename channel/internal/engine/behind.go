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

// A process whose files are late does not run an event of a newer version of its flow, since it would leave out the steps that
// it lacks. The event waits like a retry, and so comes to a process that has the version sooner or later.

const (
	// shareWait is how long the payload store may hold up an edit or a start.
	shareWait = 3 * time.Second
	// maxBehindPause limits the pauses of such an event, and so how long it takes to notice an edit or a release.
	maxBehindPause = 8 * time.Second
	// behindPauseEarly limits them for the first behindEarly. Each pause is only a chance that another process takes the event,
	// and growing pauses would lead it into new side logs, which the others take some seconds to find.
	behindPauseEarly = 2 * time.Second
	behindEarly      = 2 * time.Minute
)

// ShareVersions tells other processes of the versions in a table that is about to replace another.
func (eng *Engine) ShareVersions(ctx context.Context, former, next *flow.Table) {
	if eng.Claims == nil {
		return
	}
	eng.Versions.Edit(eng.Claims.Room(), former, next)
	ctx, cancel := context.WithTimeout(ctx, shareWait)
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

// ReleaseVersions makes this process's versions of some flows the newest, and reports whether it shares any of them.
func (eng *Engine) ReleaseVersions(ctx context.Context, want func(*flow.Channel, *flow.Subscription) bool) (found bool, _ error) {
	v := eng.Tables.Current()
	for s := range v.Steps() {
		wanted := want(s.Channel, s.Subscription)
		if first := v.ByName(s.Namespace, s.Part.Flow); s.IsBranch() && first != nil { // filters and branches have a version each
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

// awaitVersion is undecided unless the event is of a newer version of its flow than this process has.
func (t *task) awaitVersion(s *flow.Step) Outcome {
	if !t.r.eng.Versions.InUse() {
		return Outcome{}
	}
	eng, at := t.r.eng, t.at
	switch {
	case at.Leg == flow.ToDeadLetter, at.Leg == flow.ToSpill, at.Leg == flow.ToStep && s.StoppedHere():
		return Outcome{}
	case s.Workflow != nil && (at.Leg != flow.ToStep || t.workspace != nil || at.Event.Type == flow.StoredRunType):
		return Outcome{} // a run that has begun has its definition with it
	}
	e := lineage.Event{Steps: at.Steps, Received: t.in.received}
	if s.Workflow == nil {
		e.Follows = flow.WayOf(at.Event).Order()
		e.Steps = cmp.Or(e.Steps, e.Follows)
	}
	// A record that an edit has moved to the first step names only the rest of its version.
	isRest := e.Steps != e.Follows && s.Part.Number == 0 && strings.HasSuffix(string(e.Follows), string(e.Steps))
	if t.in.lease == nil && at.Steps == t.in.steps && !isRest && !t.in.view().IsRedriven() {
		e.Stored = t.in.due
	}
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
	// The calls that a run has finished before a crash are known by its record, so that record must not be replaced.
	stays := s.Workflow != nil && t.in.view().Origin().Again
	return waitFor(action{wait: max(pause, time.Until(at.Tried.NotBefore)), stuck: true, stays: stays})
}
