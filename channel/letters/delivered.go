package letters

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/lineage"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// This file finds the stored events that a replay should send. Editing a flow can reorder or remove steps, so a step's events may now be in
// another step's side logs. We therefore search the side logs of the whole flow.

// deliveredFlow holds the selected steps of one Sequence or Parallel, or a single standalone subscription.
type deliveredFlow struct {
	chosen []*flow.Step
	logs   []*deliveredLog // logs that may hold events for the chosen steps
}

// deliveredLog lists the side logs in which one step keeps its delivered events for replay.
type deliveredLog struct {
	step  *flow.Step
	parts []part
	from  int // see part.from
}

// retainedFlows returns the flows in which c selects at least one step, each with the side logs to read. The order is stable.
func (st *Store) retainedFlows(ctx context.Context, c *ReplayChoice) ([]*deliveredFlow, error) {
	names, err := st.Sides.List(ctx)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return nil, fmt.Errorf("look for what was delivered: %w", err)
	}
	v, flows, logs := st.retainingSteps(c)
	for _, name := range names {
		log, uid, purpose, _ := backend.ParseSideLog(name)
		p, is := parsePart(purpose)
		l := logs[uid]
		if !is || l == nil || l.step.Channel.LogName() != log || !c.Until.IsZero() && p.begin.After(c.Until) ||
			!c.Since.IsZero() && p.end().Add(retainWait).Before(c.Since) {
			continue
		}
		l.parts = append(l.parts, p)
	}
	for _, l := range logs {
		slices.SortFunc(l.parts, part.compare)
	}
	for _, f := range flows {
		f.logs = byPosition(f.logs)
		switch edited, err := st.isEdited(ctx, v, f); {
		case err != nil:
			return nil, err
		case !edited:
			f.logs = slices.DeleteFunc(f.logs, func(l *deliveredLog) bool { return !slices.Contains(f.chosen, l.step) })
		}
	}
	return flows, nil
}

// byPosition groups side logs by the step that originally received their events. When a step is removed from a flow, another step inherits
// its side logs, so one input entry can become several.
func byPosition(logs []*deliveredLog) (all []*deliveredLog) {
	for _, l := range logs {
		parts := make(map[int][]part)
		for _, p := range l.parts {
			parts[p.from] = append(parts[p.from], p)
		}
		for _, from := range slices.Sorted(maps.Keys(parts)) {
			all = append(all, &deliveredLog{step: l.step, parts: parts[from], from: from})
		}
	}
	return all
}

// retainingSteps returns the flows to replay. It also returns an empty list of side logs for each step that keeps delivered events, keyed
// by the step's UID. The caller fills in those lists.
func (st *Store) retainingSteps(c *ReplayChoice) (_ *flow.View, flows []*deliveredFlow, logs map[string]*deliveredLog) {
	v := st.Tables.Hold()
	defer v.Release()
	logs = make(map[string]*deliveredLog)
	for s := range v.Steps() {
		if s.Channel.Retain > 0 {
			logs[s.UID] = &deliveredLog{step: s}
		}
	}
	type key struct {
		namespace, flow, uid string
		filter               bool
	}
	byKey := make(map[key]*deliveredFlow)
	inOrder := func(a, b *deliveredLog) int { return strings.Compare(a.step.FullName(), b.step.FullName()) }
	for _, l := range slices.SortedFunc(maps.Values(logs), inOrder) {
		s := l.step
		k := key{namespace: s.Namespace, flow: s.Part.Flow, filter: s.Part.Filter}
		if s.Part.Flow == "" {
			k.uid = s.UID
		}
		f := byKey[k]
		if f == nil {
			f = new(deliveredFlow)
			byKey[k], flows = f, append(flows, f)
		}
		if f.logs = append(f.logs, l); !s.Removed() && (c.Of == nil || c.Of(s.Channel.LogName(), s.Subscription)) {
			f.chosen = append(f.chosen, s)
		}
	}
	return v, slices.DeleteFunc(flows, func(f *deliveredFlow) bool { return len(f.chosen) == 0 }), logs
}

// isEdited reports whether a flow's steps have changed, as far as its version history and retained events show.
func (st *Store) isEdited(ctx context.Context, v *flow.View, f *deliveredFlow) (bool, error) {
	s := f.chosen[0]
	if s.Steps() == "" {
		return false, nil
	}
	if st.Codec.Claims != nil {
		if err := lineage.Recall(ctx, st.Codec.Claims.Room(), v, s, time.Time{}); err != nil {
			return false, err
		}
	}
	if len(v.Versions(s)) > 1 || slices.ContainsFunc(f.logs, func(l *deliveredLog) bool { return l.from > 0 }) {
		return true, nil
	}
	for _, l := range f.logs {
		for rec, err := range st.retainedRecords(ctx, l) {
			if err != nil {
				return false, err
			}
			if run, _ := flow.StoredRun(&rec.Record); !l.step.Unedited(flow.RecordedSteps(&rec.Record), run.Way) {
				return true, nil
			}
			break
		}
	}
	return false, nil
}

func (st *Store) countRetained(ctx context.Context, f *deliveredFlow) (n int64, _ error) {
	for _, l := range f.logs {
		for _, p := range l.parts {
			lag, err := st.Backend.Lag(ctx, l.name(p), l.step.UID)
			if err := backend.IgnoreNotFound(err); err != nil {
				return 0, fmt.Errorf("count what was delivered to subscription %s: %w", l.step.FullName(), err)
			}
			n += lag.Records
		}
	}
	return n, nil
}

func (l *deliveredLog) name(p part) string {
	return backend.SideLog(l.step.Channel.LogName(), l.step.UID, p.purpose())
}

func (st *Store) retainedRecords(ctx context.Context, l *deliveredLog) iter.Seq2[*backend.Delivery, error] {
	return func(yield func(*backend.Delivery, error) bool) {
		for _, p := range l.parts {
			for rec, err := range records.All(ctx, st.Backend, l.name(p), backend.Position{}) {
				if !yield(rec, err) {
					return
				}
			}
		}
	}
}

// errAtLimit stops the search once every step has reached ReplayChoice.Limit.
var errAtLimit = errors.New("enough events")

// eachDelivered passes each selected event of a flow, with its target step, to the callback, one at a time. It removes no events.
func (st *Store) eachDelivered(ctx context.Context, c *ReplayChoice, f *deliveredFlow, take func(to *flow.Step, e *event.Event, at time.Time) error) error {
	taken, full := make(map[*flow.Step]int), 0
	offer := func(r retainedFor) error {
		if c.Limit > 0 && taken[r.to] == c.Limit {
			return nil
		}
		e, at := chosenEvent(c, r.rec)
		if e == nil {
			return nil
		}
		st.Codec.Attach(&r.rec.Record, r.from.Channel.LogName(), e)
		if err := take(r.to, e, at); err != nil {
			return err
		}
		if taken[r.to]++; taken[r.to] == c.Limit {
			if full++; full == len(f.chosen) {
				return errAtLimit
			}
		}
		return nil
	}
	// A step that was added to the flow, such as a new branch, has no records of earlier runs. For those runs it gets a fallback
	// (r.standsIn), such as the first branch's record.
	//
	// Remembering every run would take too much memory, so we read the logs up to three times. Pass 1 replays the step's own records, and
	// lists the runs that have a fallback. Pass 2 crosses off the runs that pass 1 replayed. Pass 3 replays the remaining fallbacks.
	open := make(map[runAt]bool)
	passes := []func(retainedFor) error{
		func(r retainedFor) error {
			if !r.standsIn {
				return offer(r)
			}
			open[r.runAt()] = true
			return nil
		},
		func(r retainedFor) error {
			if !r.standsIn {
				delete(open, r.runAt())
			}
			return nil
		},
		func(r retainedFor) error {
			if !open[r.runAt()] {
				return nil
			}
			delete(open, r.runAt())
			return offer(r)
		},
	}
	for _, pass := range passes {
		switch err := st.eachRetained(ctx, c, f, pass); {
		case errors.Is(err, errAtLimit):
			return nil
		case err != nil || len(open) == 0:
			return err
		}
	}
	return nil
}

// retainedFor is a retained record, with the step that retained it and the step to replay it to.
type retainedFor struct {
	rec      *backend.Delivery
	from, to *flow.Step
	standsIn bool // a fallback, used only if the run has no other record for the target step
}

// runAt is a map key that pairs the hash of a run's identity with the step to replay it to.
type runAt struct {
	run  join.Key
	step *flow.Step
}

func (r retainedFor) runAt() runAt {
	run := flow.RecordedRun(r.rec)
	return runAt{join.KeyOf(run.Entry, run.Scope), r.to}
}

func (st *Store) eachRetained(ctx context.Context, c *ReplayChoice, f *deliveredFlow, show func(retainedFor) error) error {
	for _, l := range f.logs {
		position := l.step
		if l.from > 0 {
			position = l.step.LostPosition(l.from)
		}
		for rec, err := range st.retainedRecords(ctx, l) {
			if err != nil {
				return err
			}
			run, _ := flow.StoredRun(&rec.Record)
			to, others := position.Replayed(flow.RecordedSteps(&rec.Record), run.Way, c.Entered)
			for _, s := range f.chosen {
				if s != to && !slices.Contains(others, s) {
					continue
				}
				if err := show(retainedFor{rec, l.step, s, s != to}); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// chosenEvent returns a record's event and its delivery time. The event is nil if c does not select it.
func chosenEvent(c *ReplayChoice, rec *backend.Delivery) (*event.Event, time.Time) {
	at := rec.Stored
	if ms, err := strconv.ParseInt(flow.HeaderValue(&rec.Record, deliveredHeader), 10, 64); err == nil {
		at = time.UnixMilli(ms)
	}
	e, err := event.FromRecord(&rec.Record)
	if err != nil || !c.Since.IsZero() && at.Before(c.Since) || !c.Until.IsZero() && at.After(c.Until) || c.Fits != nil && !c.Fits(e) {
		return nil, at
	}
	return e, at
}
