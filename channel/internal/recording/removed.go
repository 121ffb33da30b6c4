package recording

import (
	"context"
	"iter"
	"maps"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// This file marks the runs of a removed flow as dropped in the history. No task does that, because the events are simply deleted with the
// flow's logs. Runs are not marked while their events are kept for an operator's decision (Table.Held). If a run does finish later, its
// real status wins.

// goneAfter is how long a flow must be missing from the table before its runs are marked as dropped. A removed flow can disappear briefly
// while its events are moved to a channel that preserves them.
const goneAfter = 20 * time.Second

// removedFlows maps each flow that is no longer recorded to the time when recording stopped.
type removedFlows struct {
	mu    sync.Mutex
	since map[*recordedFlow]time.Time
}

// stepsOf yields all steps of a table, including the steps of the removed flows in Table.Held.
func stepsOf(v *flow.View) iter.Seq[*flow.Step] {
	return func(yield func(*flow.Step) bool) {
		for s := range v.Steps() {
			if !yield(s) {
				return
			}
		}
		for _, c := range v.Table().Held {
			for _, sub := range c.Subscriptions {
				if !yield(&flow.Step{Subscription: sub, Channel: c}) {
					return
				}
			}
		}
	}
}

func (r *removedFlows) note(former map[string]*recordedFlow, now map[flowName][]*flow.Step) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, f := range former {
		if now[f.flowName] == nil && f.keep > 0 {
			r.since[f] = time.Now()
		}
	}
}

func (recorder *Recorder) dropRemoved(ctx context.Context) {
	recorder.removed.mu.Lock()
	all := maps.Clone(recorder.removed.since)
	recorder.removed.mu.Unlock()
	for f, since := range all {
		if time.Since(since) < goneAfter {
			continue
		}
		there, mayBeHeld := !recorder.keeps(f), false
		for s := range stepsOf(recorder.Tables.Current()) {
			there = there || recorder.nameOf(s) == f.flowName
			// A removed flow's events may survive in a Closed channel, and their runs must not be marked as dropped then. On Kubernetes, we
			// can match such a channel to its flow only for workflows. For other flows, any Closed channel in the namespace may be the one.
			mayBeHeld = mayBeHeld || f.kind != kindWorkflow && s.Channel.Closed && s.Channel.Namespace == f.namespace
		}
		if there || !mayBeHeld && recorder.dropUnfinished(ctx, f, since) == nil {
			recorder.removed.mu.Lock()
			delete(recorder.removed.since, f)
			recorder.removed.mu.Unlock()
		}
	}
}

func (recorder *Recorder) dropUnfinished(ctx context.Context, f *recordedFlow, at time.Time) error {
	store, err := recorder.store(f.namespace)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, writeTimeout) // after a timeout, the next call handles the remaining runs
	defer cancel()
	q := history.Query{Namespaces: []string{f.namespace}, Flow: f.name, Statuses: []history.Status{history.Unfinished}, Until: at}
	for {
		runs, err := store.List(ctx, q)
		if err != nil || len(runs) == 0 {
			return err
		}
		var batch history.Batch
		for _, r := range runs {
			if q.After = r.Cursor; r.Kind == f.kind {
				batch.Entries = append(batch.Entries, history.Entry{
					Key: r.Key, Activation: "removed", Branch: history.OtherBranches, Keep: f.keep, Began: at, Ended: at, Steps: []history.Step{{Kind: history.Dropped, At: at}},
					Status: history.Faulted, Seq: seqDropped, Error: &history.Error{Type: "dropped", Title: "dropped after its flow was removed"},
				})
			}
		}
		if err := store.Write(ctx, &batch); err != nil {
			return err
		}
	}
}
