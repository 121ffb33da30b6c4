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

// A log cannot give up one record. So the cancellation is stored by itself (cancellations.go), and each task looks for it:
//
//	Cancel --+--> a task, before each leg and after each call --> its record is settled
//	         +--> the leader of a join -------------------------> the run's parts are withdrawn
//	         '--> notes for the run's links and its caller -----> 410
//
// A record that waits stays in its log until it is due, unless it holds up others of its key.

// Errors of Cancel.
var (
	ErrNoRun                = errors.New("no such run is stored")
	ErrTooManyCancellations = fmt.Errorf("%d cancelled runs are remembered, or the namespace's share of %d, each for %d days or more, and no more can be",
		MaxCancellations, sharedCancellations, KeepCancellations/(24*time.Hour))
)

// SeveralRunsError says that a choice is true of more than one run. Runs has one place of each, or of the first ones.
type SeveralRunsError struct{ Runs []StoredRun }

func (e *SeveralRunsError) Error() string { return fmt.Sprintf("%d runs have this id", len(e.Runs)) }

// maxCancelledWaits limits Cancellation.Waits. Further waits stay until their time is up, and go on no more.
const maxCancelledWaits = 64

// Cancel cancels the one run that has the Namespace, ID, Source and Entry of c. From then on this process begins no
// step for it; other processes learn of that by LearnCancellation or WatchCancellations. If the run is cancelled
// already, Cancel does again what an error may have left undone.
func (cn *Canceller) Cancel(ctx context.Context, c RunChoice) (Cancellation, error) {
	if cn.Claims == nil {
		return Cancellation{}, fmt.Errorf("cancel a run without a payload store: %w", errors.ErrUnsupported)
	}
	if c.ID == "" && c.Entry == "" {
		return Cancellation{}, errors.New("cancel a run: want its id or its entry")
	}
	q := &runSearch{reg: cn.Registry, RunChoice: RunChoice{Namespace: c.Namespace, ID: c.ID, Source: c.Source, Entry: c.Entry, Limit: journalBatch}}
	var asleep atomic.Pointer[StoredRun] // with its data, which the search lets go of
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
	cancelled, err := cn.putCancellation(ctx, c.Namespace, stored)
	if err != nil {
		return Cancellation{}, err
	}
	// The run may have gone on to another wait before the cancellation was there.
	q.ID, q.Source, q.Entry = "", "", cancelled.Entry
	if run := stored[0].Run; c.ID != "" && c.ID != run.ID || c.Source != "" && c.Source != run.Source { // only one of its events has that name
		q.logs = nil
	}
	later, err := q.round(ctx)
	stored = append(stored, later...)
	if r := asleep.Load(); r != nil && err == nil && !slices.ContainsFunc(stored, func(o StoredRun) bool { return o.Cursor != r.Cursor }) {
		cn.DiscardFiles(ctx, r.Step.Channel, r.Event) // its only record may not be read for days
	}
	for i := range stored {
		if r := &stored[i]; !slices.ContainsFunc(stored[:i], func(o StoredRun) bool { return o.Step == r.Step && o.Run == r.Run }) {
			err = errors.Join(err, cn.Record(ctx, r.Step, r.context.On(r.Event)))
		}
	}
	if err = errors.Join(err, cn.endWaits(ctx, waitsOf(stored)), cn.tellCancelled(ctx, stored)); err != nil {
		err = fmt.Errorf("the run is cancelled, but its links or its caller may not say so: cancel it again: %w", err)
	}
	return *cancelled, err
}

// oneRun returns the records of the only run in stored. A cancelled run counts only if there is no other.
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

// cancelledBefore returns the last cancellation that fits c if no such run is stored any more, and else err.
func (reg *Registry) cancelledBefore(c *RunChoice, err error) (Cancellation, error) {
	for _, cancelled := range slices.Backward(reg.Cancellations()) {
		if errors.Is(err, ErrNoRun) && cancelled.Fits(c) {
			return cancelled, nil
		}
	}
	return Cancellation{}, err
}

// Fits reports whether c is about a run with the Namespace, ID, Source and Entry of a choice.
func (c *Cancellation) Fits(choice *RunChoice) bool {
	is := func(want, got string) bool { return want == "" || join.Short(want) == got }
	return is(choice.Namespace, namespaceOf(c.Channel)) && (is(choice.ID, c.ID) || choice.ID == c.WorkflowID) &&
		is(choice.Source, c.Source) && is(choice.Entry, c.Entry)
}

// putCancellation stores the cancellation of the run that has some records, unless it has one.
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

// tellCancelled has the links and the caller of a run say that it is cancelled.
func (reg *Registry) tellCancelled(ctx context.Context, stored []StoredRun) (err error) {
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

// stepName returns the name of the step that the run is stored for; "" if that was removed.
func (r *StoredRun) stepName() string {
	if r.For == nil {
		return ""
	}
	return r.For.StepName()
}

// endWaits withdraws the parts of cancelled runs from the waits in the joins that this process leads.
func (cn *Canceller) endWaits(ctx context.Context, all []CancelledWait) (err error) {
	for _, w := range all {
		err = errors.Join(err, cn.Withdraw(ctx, w.Host, w.Key))
	}
	return err
}

// TellCancelled tells the links and callers of those parts of a wait that are of cancelled runs, and deletes their files.
func (reg *Registry) TellCancelled(ctx context.Context, host *flow.Step, parts []*backend.Record) error {
	var stored []StoredRun
	for _, part := range parts {
		if r, ok := reg.storedRun(&runLog{step: host}, &backend.Delivery{Record: *part}); ok && reg.IsCancelled(host, r.Event) {
			stored = append(stored, r)
			reg.DiscardFiles(ctx, host.Channel, r.Event)
		}
	}
	return reg.tellCancelled(ctx, stored)
}

// IsCancelled reports whether the run of an event at s is cancelled.
func (reg *Registry) IsCancelled(s *flow.Step, e *event.Event) bool {
	if reg.known.now.Load() == nil {
		return false
	}
	run := flow.ContextOf(e)
	return reg.known.of(run.Run.Entry, s, run) != nil
}

// Check is Undecided unless the task's run is cancelled.
func (reg *Registry) Check(t Task, s *flow.Step) engine.Outcome {
	m := &reg.known
	if m.now.Load() == nil {
		return engine.Outcome{}
	}
	if !m.isRead() && reg.awaitsStore(t, s) {
		reg.Logger.SayStoreAway(s.UID, "to learn which runs of their namespace are cancelled", nil)
		return engine.Outcome{Verdict: engine.BackendAway} // it stays in its log
	}
	// The parts of a lease may be of several runs, so package waits asks for each.
	if _, joining := t.At().Detour.(engine.Lease); joining || !reg.IsCancelled(s, t.At().Event) {
		return engine.Outcome{}
	}
	cancelled := engine.Outcome{Verdict: engine.Cancelled}
	// Cancel misses a run that is on its way into a wait, so history has to hear of it from this task.
	if p, ok := join.PartOf(&t.Input().Record.Record); ok && t.At().Detour != nil && t.At().Event == t.Input().Event && p.AwaitsAnswer() {
		return cancelled.At(s, engine.Position{Event: t.At().Event})
	}
	return cancelled
}

// awaitsStore reports whether the task cannot go on before the cancellations are read.
func (reg *Registry) awaitsStore(t Task, s *flow.Step) bool {
	at := t.At()
	if at.Detour == nil && reg.Nonces.Made(flow.RunOf(at.Event).Entry) {
		return false // this process has accepted the run, after all cancellations that it has missed
	}
	select {
	case <-reg.known.read:
		return false
	case <-time.After(time.Until(reg.known.began.Add(storeAwaited))):
		return reg.mayBeCancelled(t.Fetching(), s, at.Event)
	}
}

// Ended tells the links of an event that its run is cancelled, and deletes its files.
func (reg *Registry) Ended(ctx context.Context, s *flow.Step, e *event.Event) {
	_ = reg.Links.Cancel(ctx, s, flow.ContextOf(e).Late.Key) // its verdict is tried again in the background
	if keys := waits.LinksOfRun(e); keys != "" && reg.Signer.IsStoredRun(s.Channel, e) {
		reg.Links.Close(ctx, s, keys, waits.LinkCancelled)
	}
	reg.DiscardFiles(ctx, s.Channel, e)
}
