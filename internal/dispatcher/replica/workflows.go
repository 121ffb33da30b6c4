package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// workflows returns the workflows that c selects, with the number of runs at each task.
func (o *operator) workflows(ctx context.Context, c adminapi.Choice) (all []adminapi.Workflow, _ error) {
	var steps []*flow.Step
	v := o.Dispatcher.Hold()
	for s := range v.Steps() {
		if s.Workflow != nil && chosen(&c, s.Channel, s.Subscription) {
			steps = append(steps, s)
		}
	}
	v.Release()
	slices.SortFunc(steps, func(a, b *flow.Step) int { return strings.Compare(a.FullName(), b.FullName()) })
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	for _, s := range steps {
		outline, err := o.Dispatcher.Outline(s.Workflow)
		if err != nil {
			return nil, fmt.Errorf("the definition of %s cannot be compiled by this release", s.FullName()) // omit err, which may quote the definition
		}
		w := adminapi.Workflow{Channel: s.Channel.LogName(), Subscription: s.FullName()}
		for _, task := range outline {
			w.Tasks = append(w.Tasks, adminapi.Task(task))
		}
		w.Activity, w.Seconds = o.metrics.Tasks(s.Channel, time.Now())
		inFlight := o.countInFlight(&w)
		if !c.NamesOnly {
			o.countStored(ctx, &w, s, inFlight)
		}
		all = append(all, w)
	}
	return all, nil
}

// runAtTask identifies one run at one task, so that the run is counted once even if it has several calls or records there.
type runAtTask struct{ entry, task string }

// countInFlight counts, in w.Activity, the runs that have a call in flight at each task. It returns the internal IDs of those runs.
func (o *operator) countInFlight(w *adminapi.Workflow) (entries map[string]bool) {
	entries, counted := make(map[string]bool), make(map[runAtTask]bool)
	for _, a := range o.attempts(adminapi.Choice{Channel: w.Channel, Subscription: w.Subscription}) {
		if at := (runAtTask{a.Entry, a.Task}); a.Task != "" && !counted[at] {
			entries[a.Entry], counted[at] = true, true
			w.Activity[a.Task] = w.Activity[a.Task].Plus(adminapi.TaskActivity{UnderWay: 1})
		}
	}
	return entries
}

// countStored counts the stored runs at each task. It skips runs that are ready or running, whose stored task may be out of date.
func (o *operator) countStored(ctx context.Context, w *adminapi.Workflow, s *flow.Step, inFlight map[string]bool) {
	runs, err := o.Dispatcher.Runs(ctx, channel.RunChoice{
		Namespace: s.Channel.Namespace, Limit: adminapi.MostCounted,
		Of: func(_ *channel.Channel, sub *channel.Subscription) bool { return sub.UID == s.UID },
		Fits: func(r *channel.StoredRun) bool {
			r.Key = "" // with a Key, Runs would look up the run's deadline in the payload store, which counting does not need
			return true
		},
	})
	w.Stored, w.Partly = make(map[string]adminapi.StoredAtTask), err != nil || len(runs) == adminapi.MostCounted
	counted := make(map[runAtTask]bool)
	for i := range runs {
		r := &runs[i]
		for _, task := range r.Tasks {
			at, n := runAtTask{r.Run.Entry, task}, w.Stored[task]
			switch {
			case r.Waits == channel.AsDeadLetter:
				n.DeadLetters++
			case r.Waits == channel.ForTurn, inFlight[at.entry], counted[at]:
				continue
			default:
				n.Waiting++
			}
			w.Stored[task], counted[at] = n, true
		}
	}
}

// taskOf returns the path of the task that a workflow's dead letter has failed at, or "".
func (n stepNames) taskOf(l *channel.Letter) string {
	if s := n.bySubscription[l.Subscription]; s == nil || s.Workflow == nil || l.Event == nil || l.Answered {
		return ""
	}
	if tasks := flow.TasksOf(l.Event); len(tasks) > 0 {
		return tasks[0]
	}
	return ""
}

// stateOf returns the input and context of a dead-lettered workflow run at a task. It returns nil for other dead letters.
func (o *operator) stateOf(ctx context.Context, l *channel.Letter, task string) *adminapi.RunState {
	if l.For == nil || l.For.Workflow == nil || l.Event.Type != flow.StoredRunType {
		return nil
	}
	data, err := o.Dispatcher.Inspect(ctx, l.For, l.Event, task, adminapi.MaxDataBytes)
	if err != nil {
		return &adminapi.RunState{Error: err.Error()}
	}
	return &adminapi.RunState{Input: string(data.Input), Context: string(data.Context), Cut: data.Cut}
}
