package runs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// A log cannot delete individual records. So Cancel stores a cancellation elsewhere (cancellations.go), which takes effect in three ways:
//
//   - A task checks for it before each delivery and after each call. If the run is cancelled, the task stops and acks its record.
//   - The leader of a join removes the run's waiting events.
//   - Requests to the run's callback links, and a sender that waits for the run's answer, get status 410.
//
// A cancelled run that waits in a log, say for a retry, keeps its record until that wait is over. The record is removed sooner only if it
// blocks later events with the same ordering key.

// Errors of Cancel.
var (
	ErrNoRun                = errors.New("no such run is stored")
	ErrTooManyCancellations = fmt.Errorf("%d cancelled runs are remembered, or the namespace's share of %d, each for %d days or more, and no more can be",
		MaxCancellations, sharedCancellations, KeepCancellations/(24*time.Hour))
)

// SeveralRunsError means that more than one run matches. Runs holds one record per run, and may be truncated.
type SeveralRunsError struct{ Runs []StoredRun }

func (e *SeveralRunsError) Error() string { return fmt.Sprintf("%d runs have this id", len(e.Runs)) }

// maxCancelledWaits limits the length of Cancellation.Waits. If a run has more waits than this, the rest are left to time out.
const maxCancelledWaits = 64

// Cancel cancels the single run that matches c's Namespace, ID, Source and Entry. This process starts no more steps for the run.
// Other processes find out through LearnCancellation or WatchCancellations. Cancelling again finishes any cleanup that failed.
func (cn *Canceller) Cancel(ctx context.Context, c RunChoice) (Cancellation, error) {
	if cn.Claims == nil {
		return Cancellation{}, fmt.Errorf("cancel a run without a payload store: %w", errors.ErrUnsupported)
	}
	if c.ID == "" && c.Entry == "" {
		return Cancellation{}, errors.New("cancel a run: want its id or its entry")
	}
	q := &runSearch{reg: cn.Registry, RunChoice: RunChoice{Namespace: c.Namespace, ID: c.ID, Source: c.Source, Entry: c.Entry, Limit: journalBatch}}
	var asleep atomic.Pointer[StoredRun] // a copy of the run if it is sleeping, made before the search strips the event's data
	q.Fits = func(r *StoredRun) bool {
		if r.Waits == ForDelay && engine.UntilDue(r.Event) > time.Minute {
			asleep.Store(new(*r))
		}
		return true
	}
	stored, err := q.find(ctx)
	if err != nil {
		return Cancellation{}, err
	}
	if stored, err = cn.oneRun(stored); err != nil {
		return cn.cancelledBefore(&c, err)
	}
	// The first record names the step at which the run is cancelled. A branch that has handed in its part is no longer at its step.
	if i := slices.IndexFunc(stored, func(r StoredRun) bool { return r.Waits != ForParts || !r.Step.IsBranch() }); i > 0 {
		stored[0], stored[i] = stored[i], stored[0]
	}
	cancelled, err := cn.putCancellation(ctx, c.Namespace, stored)
	if err != nil {
		return Cancellation{}, err
	}
	// Search again, because the run may have moved to another wait before the cancellation was stored.
	q.ID, q.Source, q.Entry = "", "", cancelled.Entry
	// The user may have given the id of a step's answer, not of the run's original event. The first search then found only that answer, so
	// rescan the logs from the start for the run's other records.
	if run := stored[0].Run; c.ID != "" && c.ID != run.ID || c.Source != "" && c.Source != run.Source {
		q.logs = nil
	}
	later, err := q.round(ctx)
	stored = append(stored, later...)
	if r := asleep.Load(); r != nil && err == nil && !slices.ContainsFunc(stored, func(o StoredRun) bool { return o.Cursor != r.Cursor }) {
		cn.DiscardFiles(ctx, r.Step.Channel, r.Event) // delete the files now, because the run's only record may not be read for days
	}
	for i := range stored {
		if r := &stored[i]; !slices.ContainsFunc(stored[:i], func(o StoredRun) bool { return o.Step == r.Step && o.Run == r.Run }) {
			err = errors.Join(err, cn.Record(ctx, r.Step, r.context.On(r.Event)))
		}
	}
	if err = errors.Join(err, cn.endWaits(ctx, waitsOf(stored)), cn.notifyCancelled(ctx, stored)); err != nil {
		err = fmt.Errorf("the run is cancelled, but its links or its caller may not say so: cancel it again: %w", err)
	}
	return *cancelled, err
}

// oneRun returns the records of the single run that a search found, or an error if it found none or several. A run that is already
// cancelled is chosen only if there is no other.
func (reg *Registry) oneRun(stored []StoredRun) ([]StoredRun, error) {
	open := slices.DeleteFunc(slices.Clone(stored), func(r StoredRun) bool { return reg.known.of(r.Run.Entry, r.Step, r.context) != nil })
	var runs []StoredRun
	seen := make(map[string]bool)
	for _, r := range open {
		if !seen[r.Run.Entry] {
			runs, seen[r.Run.Entry] = append(runs, r), true
		}
	}
	switch {
	case len(stored) == 0:
		return nil, ErrNoRun
	case len(runs) > 1:
		return nil, &SeveralRunsError{Runs: runs}
	}
	entry := append(runs, stored[0])[0].Run.Entry
	return slices.DeleteFunc(stored, func(r StoredRun) bool { return r.Run.Entry != entry }), nil
}

// cancelledBefore makes Cancel idempotent. If err is ErrNoRun and a cancellation matches c, it returns the latest such
// cancellation. Otherwise it returns err.
func (reg *Registry) cancelledBefore(c *RunChoice, err error) (Cancellation, error) {
	for _, cancelled := range slices.Backward(reg.Cancellations()) {
		if errors.Is(err, ErrNoRun) && cancelled.Fits(c) {
			return cancelled, nil
		}
	}
	return Cancellation{}, err
}

// Fits reports whether the cancelled run matches the given RunChoice's Namespace, ID, Source and Entry.
func (c *Cancellation) Fits(choice *RunChoice) bool {
	is := func(want, got string) bool { return want == "" || join.Short(want) == got }
	return is(choice.Namespace, namespaceOf(c.Channel)) && (is(choice.ID, c.ID) || choice.ID == c.WorkflowID) &&
		is(choice.Source, c.Source) && is(choice.Entry, c.Entry)
}

// putCancellation stores a cancellation for the run that the given records belong to, or returns the existing one.
func (cn *Canceller) putCancellation(ctx context.Context, namespace string, stored []StoredRun) (*Cancellation, error) {
	first := &stored[0]
	if c := cn.known.of(first.Run.Entry, first.Step, first.context); c != nil {
		return c, nil
	}
	others, all := 0, new(budget.Usage)
	for _, c := range cn.known.byName() {
		all.Add(c.Namespace, 1)
		if c.Namespace == namespace {
			others++
		}
	}
	if others >= MaxCancellations || !all.Admits(namespace, sharedCancellations) {
		return nil, ErrTooManyCancellations
	}
	waits := waitsOf(stored)
	c := &Cancellation{
		Namespace: namespace, Entry: strings.Clone(first.Run.Entry), Time: time.Now(),
		Source: strings.Clone(join.Short(first.Run.Source)), ID: strings.Clone(join.Short(first.Run.ID)),
		Channel: first.Step.Channel.LogName(), Subscription: first.Step.FullName(), Step: first.stepName(),
		Waits: waits[:min(len(waits), maxCancelledWaits)], WorkflowID: first.Step.WorkflowID(first.Run),
	}
	if len(first.Tasks) > 0 {
		c.Tasks = []string{strings.Clone(join.Short(first.Tasks[0]))}
	}
	if trigger := first.Step.Channel.Trigger; trigger != nil {
		c.Broker = trigger.Broker
	}
	for i := range stored {
		if i == 0 || stored[i].Step != stored[i-1].Step {
			cn.raiseFlag(ctx, stored[i].Step)
		}
	}
	text, err := json.Marshal(c)
	if err == nil {
		err = cn.Claims.Room().PutNotice(ctx, c.name(), text)
	}
	if err != nil {
		return nil, fmt.Errorf("the payload store does not confirm the cancellation, so the run may go on: cancel it again: %w", err)
	}
	cn.known.change(func(all map[string]*Cancellation) { all[c.name()] = c })
	cn.HurryOrders()
	cn.Logger.Info("a run is cancelled", "id", c.ID, "source", c.Source, "entry", c.Entry, "subscription", c.Subscription)
	return c, nil
}

func waitsOf(stored []StoredRun) (all []CancelledWait) {
	for i := range stored {
		if w := (CancelledWait{Host: stored[i].Step.UID, Key: stored[i].Key}); w.Key != "" && !slices.Contains(all, w) {
			all = append(all, w)
		}
	}
	return all
}

// notifyCancelled marks a run's callback links as cancelled, and stores a "cancelled" answer for the run's caller.
func (reg *Registry) notifyCancelled(ctx context.Context, stored []StoredRun) (err error) {
	told := make(map[flow.Caller]bool)
	for i := range stored {
		r := &stored[i]
		err = errors.Join(err, reg.Links.Cancel(ctx, r.Step, r.context.Late.Key))
		reg.Links.Close(ctx, r.Step, r.links, waits.LinkCancelled)
		if caller := r.context.Caller; caller.ID != "" && !told[caller] {
			told[caller] = true
			_, failed := reg.Answers.Put(ctx, &callers.Owed{Caller: caller, Channel: r.Step.Channel, Answer: engine.CancelledAt(cmp.Or(r.stepName(), waits.RemovedBranch))})
			err = errors.Join(err, failed)
		}
	}
	return err
}

// stepName returns the name of the step that the run is waiting for, or "" if that step was removed.
func (r *StoredRun) stepName() string {
	if r.For == nil {
		return ""
	}
	return r.For.StepName()
}

// endWaits removes the events of cancelled runs from the joins that this process leads.
func (cn *Canceller) endWaits(ctx context.Context, all []CancelledWait) (err error) {
	for _, w := range all {
		err = errors.Join(err, cn.Withdraw(ctx, w.Host, w.Key))
	}
	return err
}

// TellCancelled finds the cancelled runs among the given records, which wait in a join. For each such run, it marks the callback
// links as cancelled, notifies the caller, records the run's end and deletes its files.
func (reg *Registry) TellCancelled(ctx context.Context, host *flow.Step, parts []*backend.Record) (err error) {
	var stored []StoredRun
	for _, part := range parts {
		if r, ok := reg.storedRun(&runLog{step: host}, &backend.Delivery{Record: *part}); ok && reg.IsCancelled(host, r.Event) {
			stored = append(stored, r)
			reg.DiscardFiles(ctx, host.Channel, r.Event)
			err = errors.Join(err, reg.RecordWithdrawn(ctx, r.Step, r.context.On(r.Event)))
		}
	}
	return errors.Join(err, reg.notifyCancelled(ctx, stored))
}

// IsCancelled reports whether the run of an event at s is cancelled.
func (reg *Registry) IsCancelled(s *flow.Step, e *event.Event) bool {
	if reg.known.now.Load() == nil {
		return false
	}
	run := flow.ContextOf(e)
	return reg.known.of(run.Run.Entry, s, run) != nil
}

// Check returns the verdict Cancelled if the task's run is cancelled, and the zero Outcome if it is not. If the cancellations must be
// loaded first, it returns BackendAway, which makes the task wait and ask again.
func (reg *Registry) Check(t Task, s *flow.Step) engine.Outcome {
	m := &reg.known
	if m.now.Load() == nil {
		return engine.Outcome{}
	}
	if !m.isRead() && reg.awaitsStore(t, s) {
		reg.Logger.SayStoreAway(s.UID, "to learn which runs of their namespace are cancelled", nil)
		return engine.Outcome{Verdict: engine.BackendAway} // wait without moving the record to a side log
	}
	// Do not cancel a task that is completing a join (it holds a Lease). The join may combine events from several runs, of which only some
	// are cancelled. Package waits checks each of them.
	if _, joining := t.At().Detour.(engine.Lease); joining || !reg.IsCancelled(s, t.At().Event) {
		return engine.Outcome{}
	}
	cancelled := engine.Outcome{Verdict: engine.Cancelled}
	// Normally Cancel finds a waiting event and records its cancellation. But it can miss an event that is just about to start waiting, or
	// be interrupted. Add the step and the event to the outcome, so that this task records the cancellation. A message for a workflow's run
	// is left out, because it is no run of that workflow.
	p, isPart := join.PartOf(&t.Input().Record.Record)
	if isPart && t.At().Detour != nil && t.At().Event == t.Input().Event && (s.Workflow == nil || p.AwaitsAnswer()) {
		return cancelled.At(s, engine.Position{Event: t.At().Event})
	}
	return cancelled
}

// awaitsStore reports whether the task must wait until the cancellations are loaded.
func (reg *Registry) awaitsStore(t Task, s *flow.Step) bool {
	at := t.At()
	if at.Detour == nil && reg.Nonces.Made(flow.RunOf(at.Event).Entry) {
		return false // the run began after this process started, so none of the older cancellations can apply to it
	}
	select {
	case <-reg.known.read:
		return false
	case <-time.After(time.Until(reg.known.began.Add(firstReadWait))):
		return reg.mayBeCancelled(t.Fetching(), s, at.Event)
	}
}

// Ended marks the callback links of a cancelled event as cancelled, and deletes the run's files.
func (reg *Registry) Ended(ctx context.Context, s *flow.Step, e *event.Event) {
	_ = reg.Links.Cancel(ctx, s, flow.ContextOf(e).Late.Key) // a failed write is retried in the background
	if keys := waits.LinksOfRun(e); keys != "" && reg.Signer.IsStoredRun(s.Channel, e) {
		reg.Links.Close(ctx, s, keys, waits.LinkCancelled)
	}
	reg.DiscardFiles(ctx, s.Channel, e)
}
