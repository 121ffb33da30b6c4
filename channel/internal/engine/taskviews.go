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

// Task tells a subsystem where a task stands. What the subsystem may do with the task is in three further views, so that a
// function gets only those that it uses. Each is one pointer, and goes into an interface without an allocation. A subsystem
// cannot choose the next leg: it returns an Outcome.
type Task struct{ t *task }

// Context ends when the work has to stop. Any goroutine may call it.
func (t Task) Context() context.Context { return t.t.r.work }

// Fetching ends sooner, when no more records are taken. From then on the task should make its work safe, and not begin more.
func (t Task) Fetching() context.Context { return t.t.r.fetch }

// View returns the table that the leg works from.
func (t Task) View() *flow.View { return t.t.view }

// At returns where the task stands.
func (t Task) At() LegState { return t.t.at }

// SetEvent replaces the event at hand by the same event with another Context.
func (t Task) SetEvent(e *event.Event) { t.t.setEvent(e) }

// Input describes the task's record.
func (t Task) Input() Input { return t.t.in.view() }

// Chain is the work that a task has done since its record was stored, and that a crash would repeat.
type Chain struct {
	Ran         []string  // UIDs of the steps that answered
	Started     time.Time // the work at risk counts from here
	RepliesLeft int       // how often the current event may still go back to a Broker
	Replay      string    // the event's letters.ReplayAttribute, "" for nearly all
}

// Chain returns the task's Chain, for the subsystem to keep up to date.
func (t Task) Chain() *Chain { return &t.t.chain.Chain }

// BeforeAttempt is Undecided if the step is to be called now: see retry.go.
func (t Task) BeforeAttempt(s *flow.Step) Outcome { return t.t.beforeStep(s) }

// TaskBudget charges memory to a task.
type TaskBudget Task

// Budget returns that view of the task.
func (t Task) Budget() TaskBudget { return TaskBudget(t) }

// Workspace is what a kind of step keeps in memory while its task waits for a moment.
type Workspace interface {
	// Release is called after the last leg.
	Release()
}

// Workspace returns the variable that has the task's Workspace.
func (t TaskBudget) Workspace() *Workspace { return &t.t.workspace }

// Holder returns a new holder of memory in the share that s has of the budget.
func (t TaskBudget) Holder(s *flow.Step) *MemoryHolder {
	return &MemoryHolder{Shares: t.t.r.eng.Shares, Namespace: s.Channel.Namespace, Step: s.UID, Beside: &t.t.r.held}
}

// Grow waits for n more bytes of the budget. The caller then passes them to Charge.
func (t TaskBudget) Grow(n int64) error {
	return t.t.r.eng.Budget.Grow(t.t.r.session, t.t.in.charged+t.t.sender.replies.Held(), n)
}

// Charge adds n to the bytes that the task gives back to the budget at its end.
func (t TaskBudget) Charge(n int64) {
	t.t.r.held.Add(n)
	t.t.in.charged += n
}

// TaskWriter makes a task's work durable.
type TaskWriter Task

// Writer returns that view of the task.
func (t Task) Writer() TaskWriter { return TaskWriter(t) }

// AwaitRecord waits until the record of a task with a head start is stored. After false the task has to end as GivenBack.
func (t TaskWriter) AwaitRecord() bool { return t.t.in.ahead == nil || t.t.in.hasRecord() }

// Checkpoint names the state that the event is in now. mark is called once that state or a later one is safe, before the record is
// settled, and again until it succeeds. It is not called if the task goes back to an earlier state, or passes another checkpoint.
func (t TaskWriter) Checkpoint(name string, mark func() error) {
	t.t.in.checkpoint = checkpoint{name, mark}
}

// Intent returns the Intent of the call with an Idempotency-Key. number counts its earlier attempts.
func (t TaskWriter) Intent(s *flow.Step, key string, number int) *Intent {
	return t.t.sender.newIntent(s, key, number)
}

// Payloads knows which payloads are to be deleted once the record is settled.
func (t TaskWriter) Payloads() *payload.Tracker { return &t.t.out.stored }

// RecordFor returns e as a record for a side log of s, and e with the payload of that record.
func (t TaskWriter) RecordFor(s *flow.Step, e *event.Event, headers ...backend.Header) (rec backend.Record, _ *event.Event, err error) {
	if e, err = t.t.out.rehome(s.Channel, e); err == nil {
		rec, err = t.t.out.recordFor(s, e, headers...)
	}
	return rec, e, err
}

// WaitingRecord returns the event at hand as a record from which a Job goes on at s, with the attempts so far.
func (t TaskWriter) WaitingRecord(s *flow.Step, headers ...backend.Header) (backend.Record, error) {
	at := t.t.at
	headers = append(append(headers, repliesLeftHeader(t.t.chain.RepliesLeft)...), sidelog.SinceHeader(sidelog.Since(t.t.in.rec, at.Event)))
	if !at.Tried.None() {
		headers = append(headers, t.t.r.eng.Signer.Header(at.Event, s.UID, &flow.Progress{Tried: at.Tried}))
	}
	return t.t.out.recordFor(s, at.Event, at.Steps.AppendTo(headers)...)
}

// StoreReply stores the answer of s to e in a side log, from where another task takes it to the reply of s.
func (t TaskWriter) StoreReply(s *flow.Step, e, answer *event.Event) error {
	return t.t.out.storeInSideLog(s, sidelog.Retry(0), e, answer, &flow.Progress{Leg: flow.ToReply})
}

// Emit stores e for the Triggers of a Broker that want it. key tells it from the other events that the task emits, and name
// is as Hop.Task. With an error the Outcome is Failed, or says how to wait.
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

// Reporter returns that view of the task.
func (t Task) Reporter() TaskReporter { return TaskReporter(t) }

// Hop returns a hop of e to dest, for the subsystem to complete and report. It is valid until the task's next hop.
func (t TaskReporter) Hop(s *flow.Step, leg flow.Leg, dest string, e *event.Event) *flow.Hop {
	return t.t.hops.call(s, leg, dest, e)
}

// Tell reports a hop that the subsystem has made up by itself.
func (t TaskReporter) Tell(h flow.Hop) {
	t.t.hops.hop = h
	t.t.r.eng.Observer.Hop(&t.t.hops.hop)
}

// Passes adds a name to the Hop.Began of the next hop.
func (t TaskReporter) Passes(name string) { t.t.hops.taskBegins(name) }

// Notes returns the task's Notes, or nil.
func (t TaskReporter) Notes() Notes { return t.t.hops.notes }

// Joined says that a part has left the join of s.
func (t TaskReporter) Joined(s *flow.Step, part *event.Event) {
	if notes := t.t.notesFor(s, part); notes != nil {
		notes.Joined(s, part)
	}
}

// Begin begins an Attempt of s. name, method and number are as Hop.Task, Hop.Method and Hop.Attempt.
func (t TaskReporter) Begin(s *flow.Step, dest, name, method string, number int) Attempt {
	a := &attempt{step: s, hops: reporter{r: t.t.r, at: &t.t.at, in: &t.t.in, began: t.t.hops.takeBegan()}}
	h := a.hops.call(s, flow.ToStep, dest, t.t.at.Event)
	h.Task, h.Method, h.Attempt = name, method, number
	a.span = t.t.r.eng.BeginHop(h)
	a.hops.begins(h, t.t.r.eng.Timeout(s), 0)
	return a
}

// Attempt is a call of a subsystem that is under way. A task may have several at once, each in a goroutine.
type Attempt interface {
	Hop() *flow.Hop
	// Called is as in egress.Request, for a call that is not made by Send.
	Called() *atomic.Int64
	// Send makes the call as that of a step is made. link may be nil.
	Send(ctx context.Context, req *egress.Request, link Link) egress.Result
	// End reports the result, unless that is nil. It may be called again with nil.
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
