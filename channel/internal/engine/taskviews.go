package engine

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// Task gives a subsystem access to a task's state. Operations are split among TaskBudget, TaskWriter and TaskReporter, so that a function
// receives only the operations that it needs. Each of these types is a single pointer, so converting it to an interface does not allocate.
// A subsystem does not choose what the task does next: it returns an Outcome, and the engine decides.
type Task struct{ t *task }

// Context returns a context that is cancelled when the task must abort. Any goroutine may call it.
func (t Task) Context() context.Context { return t.t.r.work }

// Fetching returns a context that is cancelled when the runner stops fetching. The task should then save its work and start no more.
func (t Task) Fetching() context.Context { return t.t.r.fetch }

// View returns the table that the task currently uses.
func (t Task) View() *flow.View { return t.t.view }

// At returns a copy of the task's current state.
func (t Task) At() LegState { return t.t.at }

// SetEvent replaces the current event with e, which must differ from it only in its flow.Context.
func (t Task) SetEvent(e *event.Event) { t.t.setEvent(e) }

// Input describes the task's record.
func (t Task) Input() Input { return t.t.in.view() }

// Chain tracks the steps that a task has run since its event was last stored. After a crash, these steps would run again.
type Chain struct {
	Ran         []string  // UIDs of the steps that answered
	Started     time.Time // the start time for Tuning.CheckpointAfter
	RepliesLeft int       // how many more times the current event may return to a Broker
	Replay      string    // the value of the event's letters.ReplayAttribute; usually ""
	OwnsInput   bool      // the input's payload may be deleted, because no earlier delivery can have forwarded it
}

// Chain returns the task's Chain, for the subsystem to keep up to date.
func (t Task) Chain() *Chain { return &t.t.chain.Chain }

// BeforeAttempt checks the event's retry state before a call to s. It returns Undecided if the call should be made now: see retry.go.
func (t Task) BeforeAttempt(s *flow.Step) Outcome { return t.t.beforeStep(s) }

// AwaitVersion makes the task wait if this process has yet to get the given version of s's flow. Otherwise it returns Undecided.
func (t Task) AwaitVersion(s *flow.Step, version flow.Steps) Outcome {
	return t.t.awaitOtherVersion(s, version)
}

// TaskBudget charges memory to a task.
type TaskBudget Task

// Budget returns the task's methods for reserving memory.
func (t Task) Budget() TaskBudget { return TaskBudget(t) }

// Workspace is state that a step implementation keeps in memory across a task's short waits.
type Workspace interface {
	// Release is called when the task has finished processing its event.
	Release()
}

// Workspace returns a pointer through which the task's Workspace can be read and set.
func (t TaskBudget) Workspace() *Workspace { return &t.t.workspace }

// Holder returns a new MemoryHolder that draws on the budget share of step s.
func (t TaskBudget) Holder(s *flow.Step) *MemoryHolder {
	return &MemoryHolder{Shares: t.t.r.eng.Shares, Namespace: s.Channel.Namespace, Step: s.UID, Beside: &t.t.r.held}
}

// Grow blocks until it has reserved n more bytes of the memory budget. Call Charge afterwards, so that they are freed when the task ends.
func (t TaskBudget) Grow(n int64) error {
	return t.t.r.eng.Budget.Grow(t.t.r.session, t.t.in.charged+t.t.sender.replies.Held(), n)
}

// Charge adds n to the bytes that the task releases to the budget when it ends.
func (t TaskBudget) Charge(n int64) {
	t.t.r.held.Add(n)
	t.t.in.charged += n
}

// TaskWriter makes a task's work durable.
type TaskWriter Task

// Writer returns the task's methods for storing its work.
func (t Task) Writer() TaskWriter { return TaskWriter(t) }

// AwaitRecord blocks until the task's record is stored, since delivery can start before that write finishes. On false, the task must end
// without an ack (flow.GivenBack).
func (t TaskWriter) AwaitRecord() bool { return t.t.in.ahead == nil || t.t.in.hasRecord() }

// Checkpoint schedules cleanup, such as deleting a run's files, that must wait until the event's current state or a later one is stored.
// The name identifies the current state. Once it is stored, the task calls mark() until that succeeds, and only then acks.
//
// The cleanup is cancelled if the task goes back to an earlier state, or if Checkpoint is called again.
func (t TaskWriter) Checkpoint(name string, mark func() error) {
	t.t.in.checkpoint = checkpoint{name, mark}
}

// Intent returns a guard against sending an attempt twice. Pass the call's Idempotency-Key and the number of earlier attempts.
func (t TaskWriter) Intent(s *flow.Step, key string, number int) *Intent {
	return t.t.sender.newIntent(s, key, number)
}

// Payloads returns the tracker of the payloads to delete after the record is acked.
func (t TaskWriter) Payloads() *payload.Tracker { return &t.t.out.stored }

// RecordFor encodes e for a side log of s. That may put e's data into the payload store, so it also returns the event as it was encoded.
func (t TaskWriter) RecordFor(s *flow.Step, e *event.Event, headers ...backend.Header) (rec backend.Record, _ *event.Event, err error) {
	if e, err = t.t.out.rehome(s.Channel, e); err == nil {
		rec, err = t.t.out.recordFor(s, e, headers...)
	}
	return rec, e, err
}

// WaitingRecord encodes the current event and its attempts so far. A new task can later resume delivery at s from that record (see Job).
func (t TaskWriter) WaitingRecord(s *flow.Step, headers ...backend.Header) (backend.Record, error) {
	at := t.t.at
	headers = append(append(headers, repliesLeftHeader(t.t.chain.RepliesLeft)...), sidelog.SinceHeader(sidelog.Since(t.t.in.rec, at.Event)))
	if !at.Tried.None() {
		headers = append(headers, t.t.r.eng.Signer.Header(at.Event, s.UID, &flow.Progress{Tried: at.Tried}))
	}
	return t.t.out.recordFor(s, at.Event, at.Steps.AppendTo(headers)...)
}

// StoreReply stores e and its answer in a side log. Another task then forwards the answer to the reply destination of s.
func (t TaskWriter) StoreReply(s *flow.Step, e, answer *event.Event) error {
	return t.t.out.storeInSideLog(s, sidelog.Retry(0), e, answer, &flow.Progress{Leg: flow.ToReply})
}

// Emit publishes e to the matching Triggers of Broker b. Each event that a task emits needs a different key. The name is reported to the
// Observer as Hop.Task. After an error, the Outcome says whether to fail or to wait and retry.
func (t TaskWriter) Emit(s *flow.Step, b *flow.Broker, e *event.Event, key, name string) (Outcome, error) {
	t.t.in.effect, t.t.hops.emitting = key, name
	wanted, err := t.t.out.publishToTriggers(s, flow.ToReply, b, e)
	if t.t.in.effect, t.t.hops.emitting = "", ""; err == nil && !wanted {
		t.t.r.eng.routed(&flow.Route{Broker: b.Channel, Event: e, Start: time.Now()})
	}
	return t.t.published(b.Channel, err), err
}

// TaskReporter reports a task's work to the Observer and to history.
type TaskReporter Task

// Reporter returns the task's methods for reporting its work to the Observer and to history.
func (t Task) Reporter() TaskReporter { return TaskReporter(t) }

// Hop returns a flow.Hop that describes an attempt to send e to dest. The caller adds the result. The task reuses the same struct for its
// next attempt.
func (t TaskReporter) Hop(s *flow.Step, leg flow.Leg, dest string, e *event.Event) *flow.Hop {
	return t.t.hops.call(s, leg, dest, e)
}

// Tell passes h, which the subsystem has built itself, to the Observer.
func (t TaskReporter) Tell(h flow.Hop) {
	t.t.hops.hop = h
	t.t.r.eng.Observer.Hop(&t.t.hops.hop)
}

// Passes records that the named workflow task has started. The Observer receives the name in the next Hop's Began field.
func (t TaskReporter) Passes(name string) { t.t.hops.taskBegins(name) }

// Notes returns the recorder of the task's history, or nil if none is recorded.
func (t TaskReporter) Notes() Notes { return t.t.hops.notes }

// Joined records in the run history that a branch's event has finished waiting in the join at s.
func (t TaskReporter) Joined(s *flow.Step, part *event.Event) {
	if notes := t.t.notesFor(s, part); notes != nil {
		notes.Joined(s, part)
	}
}

// Begin starts an Attempt at s. The arguments name, method and number become Hop.Task, Hop.Method and Hop.Attempt.
func (t TaskReporter) Begin(s *flow.Step, dest, name, method string, number int) Attempt {
	a := &attempt{step: s, hops: reporter{r: t.t.r, at: &t.t.at, in: &t.t.in, began: t.t.hops.takeBegan()}}
	h := a.hops.call(s, flow.ToStep, dest, t.t.at.Event)
	h.Task, h.Method, h.Attempt = name, method, number
	a.span = t.t.r.eng.BeginHop(h)
	a.hops.begins(h, t.t.r.eng.Timeout(s), 0)
	return a
}

// Attempt is an in-flight call made by a subsystem. A task may have several at once, each on its own goroutine.
type Attempt interface {
	Hop() *flow.Hop
	// Called returns the variable that holds the call's start time, in Unix nanoseconds. A subsystem that does not use Send must set it.
	Called() *atomic.Int64
	// Send sends req in the same way as an ordinary step's request. link may be nil.
	Send(ctx context.Context, req *egress.Request, link Link) egress.Result
	// End finishes the attempt, and reports the result if it is not nil. A further call with nil is harmless.
	End(*egress.Result)
}

type attempt struct {
	step *flow.Step
	hops reporter
	span Span
}

func (a *attempt) Hop() *flow.Hop { return &a.hops.hop }

func (a *attempt) Called() *atomic.Int64 { return &a.hops.inFlight.called }

func (a *attempt) Send(ctx context.Context, req *egress.Request, link Link) egress.Result {
	return a.hops.send(ctx, a.step, req, link)
}

func (a *attempt) End(res *egress.Result) {
	if h := a.Hop(); res != nil {
		res.Attempts, h.Took, h.Result = h.Attempt, time.Since(h.Start), res
		a.hops.r.eng.EndHop(h, a.span)
	}
	a.hops.ends()
}
