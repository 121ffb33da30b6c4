package engine

import (
	"cmp"
	"context"
	"maps"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// This file and recorder.go define the engine's calls into the subsystems. taskviews.go and inbox.go define the reverse direction.

// Hooks are the callbacks through which subsystems extend the engine. All fields are optional.
type Hooks struct {
	// Kinds implements additional kinds of step. A new kind gets no optimizations until flow.Step.Can enables them.
	Kinds map[flow.Kind]Work
	// Checks run in order before each stage of a delivery (step, reply, dead letter): see checks.go.
	Checks []Check

	Branches      Branches
	Listeners     Listeners
	Links         Links
	Cancellations Cancellations
	Recorder      Recorder
	Waker         Waker

	// Notes returns the history recorder for a task at step s. If it returns nil, it is called again at the next step.
	Notes func(t Task, s *flow.Step, e *event.Event) Notes
	// OfferLink returns the callback URL for an attempt at a step that may answer late, or nil. Unless the Outcome is Undecided,
	// the step must not be called yet.
	OfferLink func(Task, *flow.Step) (StepLink, Outcome)
	// Admit returns a permit to call a step that has a per-key limit, or else an Outcome that makes the event wait.
	Admit func(Task, *flow.Step) (Permit, Outcome)
	// CountWaiting returns how many runs wait at a subscription: for a late answer, in a join, and for a per-key limit.
	CountWaiting func(uid string) (unanswered, unjoined, limited int64)
	// ReadInbox consumes a subscription's inbox. It blocks until Inbox.Read returns.
	ReadInbox func(Inbox)
	// WakeCaller delivers a flow's answer to the stored workflow run that called the flow. It is retried until it succeeds.
	WakeCaller func(Task, *callers.Owed) error
	// WithNewest converts a dead letter so that a redrive uses the newest definition of its workflow.
	WithNewest func(_ context.Context, _ *flow.Step, _ *event.Event, renames map[string]string) (*event.Event, error)
	// Dropped is called when an operator drops a dead letter or a waiting event.
	Dropped func(context.Context, *flow.Step, *event.Event)
	// LastDeathAfter returns when a process last died, if that was after the given time. Otherwise it returns zero.
	LastDeathAfter func(time.Time) time.Time
}

// Work processes a task's event at a step. Both step kinds and checks have this signature.
type Work func(Task, *flow.Step) Outcome

// Detour is extra work that a task does for a subsystem before delivery continues, such as adding an answer to a join.
type Detour interface {
	// Host returns the UID of the subscription at which the work is done, such as the one that owns the join.
	Host() string
}

// Lease gives one task the exclusive right to process stored state, such as the events that a join has collected. The task calls Settle and
// then acks its record. If it crashes before Settle, both the state and the record are processed again.
type Lease interface {
	Detour
	// ID identifies the lease. It is part of the deduplication key of the records that the task stores.
	ID() string
	// Since returns when the work became due, for example at a join's deadline, and when this process became the leader. The first time is
	// zero unless the leader started the task just for that work.
	Since() (due, led time.Time)
	// Settle marks the work as done, once the task's result is safely stored. It is retried until it succeeds.
	Settle(flow.Ending) error
	// Release gives up the lease. It does nothing after Settle.
	Release()
}

// Permit is the right to make one attempt under a per-key limit.
type Permit interface {
	egress.Ticket
	// Answered releases the permit and reports the attempt's result. End releases the permit without a result, and is idempotent.
	Answered(*egress.Result, *egress.Policy)
	End()
}

// Link is a callback URL that is sent with an attempt, so that the target can answer later.
type Link interface {
	Attach(*egress.Request)
	// Detach removes the callback URL from the answer or error, so that the URL does not leak.
	Detach(egress.Result) egress.Result
}

// StepLink is a callback URL with which a step can respond 202 now and post its answer later.
type StepLink interface {
	Link
	// Promised returns the outcome of an attempt that the step answered with 202 Accepted.
	Promised(*egress.Result) Outcome
}

// Branches tracks events through the branches of a Parallel that has a join.
type Branches interface {
	// AddEntry adds a header to a record that enters a Parallel with a join. All branches derive the same join key from that header.
	AddEntry(*flow.Channel, *backend.Record)
	// TakenBy is called before branch s passes e to a nested flow. It returns e's Context, updated to say that s will answer later.
	TakenBy(s *flow.Step, e *event.Event) flow.Context
	// Answered passes the answer of s, which may be nil, to the join that expects it. It returns Undecided if there is no such join.
	Answered(s *flow.Step, e, answer *event.Event) Outcome
	// LeftOut returns the outcome of an event whose branch was removed.
	LeftOut(ctx context.Context, s *flow.Step, e *event.Event) Outcome
	// Failed is called when an event fails permanently at s. If a join waits for the event's branch, Failed sets Detour in its result,
	// which makes the task report the failure to the join.
	Failed(v *flow.View, s *flow.Step, f Failing, last egress.Result) Failing
}

// Listeners marks and recognizes Broker events that a workflow listens for. They go to the workflow's inbox and start no run.
type Listeners interface {
	HeardHeaders(*event.Event) []backend.Header
	IsHeard(*flow.Channel, *backend.Record) bool
}

// Links closes an event's callback URL once its step has answered or failed. Both methods return the event without that URL.
type Links interface {
	CloseLink(context.Context, *flow.Step, *event.Event) *event.Event
	CloseFailedLink(context.Context, *flow.Step, *event.Event) *event.Event
}

// Failing is an event that is about to become a dead letter. Reply is set if the step answered but forwarding the answer failed.
type Failing struct {
	Event, Reply *event.Event
	// InBranch means that the event is in a branch of a join. The failure is then reported to the join, and not to the caller.
	InBranch bool
	Detour   Detour
}

// Cancellations tracks cancelled runs.
type Cancellations interface {
	IsCancelled(*flow.Step, *event.Event) bool
	// Ended is called for each event that is discarded because its run was cancelled.
	Ended(context.Context, *flow.Step, *event.Event)
}

// Waker starts steps that have scaled to zero before an event reaches them, to hide their cold start.
type Waker interface {
	// Calls is called just before e is sent, so that later steps can be started in time. It returns nil if no step of the flow can scale to
	// zero. The request may have to queue first: *called is set to the time when it is really sent.
	Calls(s *flow.Step, leg flow.Leg, e *event.Event, again bool, called *atomic.Int64) Visit
	// Delayed tells the Waker that e will be sent to s after the given delay, so that steps can be started in time. It returns how soon the
	// engine must call Delayed again, which is never later than the delay.
	Delayed(s *flow.Step, e *event.Event, left time.Duration) time.Duration
}

// Visit tells the Waker how a request that was announced with Waker.Calls went.
type Visit interface {
	// Called reports a step's result, and returns how long the call waited for a pod. If the request ran several steps, call it for each.
	Called(h *flow.Hop, took time.Duration, res *egress.Result) (coldStart time.Duration)
	// End must be called exactly once, after all calls of Called.
	End()
}

// withDefaults adds the built-in kinds of step, and replaces unset hooks with no-ops.
func (r Hooks) withDefaults() Hooks {
	kinds := map[flow.Kind]Work{
		flow.CallsURL:  asWork((*task).callURL),
		flow.CallsFlow: asWork((*task).callFlow),
		flow.PassesOn:  func(t Task, _ *flow.Step) Outcome { return AnsweredWith(t.At().Event) },
	}
	maps.Copy(kinds, r.Kinds)
	r.Kinds = kinds
	r.Branches = cmp.Or[Branches](r.Branches, noHooks{})
	r.Listeners = cmp.Or[Listeners](r.Listeners, noHooks{})
	r.Links = cmp.Or[Links](r.Links, noHooks{})
	r.Cancellations = cmp.Or[Cancellations](r.Cancellations, noHooks{})
	r.Recorder = cmp.Or[Recorder](r.Recorder, noHooks{})
	r.Waker = cmp.Or[Waker](r.Waker, noHooks{})
	if r.OfferLink == nil {
		r.OfferLink = func(Task, *flow.Step) (StepLink, Outcome) { return nil, Outcome{} }
	}
	if r.Admit == nil {
		r.Admit = func(Task, *flow.Step) (Permit, Outcome) { return nil, Outcome{} }
	}
	if r.CountWaiting == nil {
		r.CountWaiting = func(string) (_, _, _ int64) { return 0, 0, 0 }
	}
	if r.ReadInbox == nil {
		r.ReadInbox = func(Inbox) {}
	}
	if r.WakeCaller == nil {
		r.WakeCaller = func(Task, *callers.Owed) error { return nil }
	}
	if r.WithNewest == nil {
		r.WithNewest = func(_ context.Context, _ *flow.Step, e *event.Event, _ map[string]string) (*event.Event, error) {
			return e, nil
		}
	}
	if r.LastDeathAfter == nil {
		r.LastDeathAfter = func(time.Time) time.Time { return time.Time{} }
	}
	return r
}

// noHooks is the no-op implementation of the hook interfaces.
type noHooks struct{}

func (noHooks) AddEntry(*flow.Channel, *backend.Record)                   {}
func (noHooks) TakenBy(_ *flow.Step, e *event.Event) flow.Context         { return flow.ContextOf(e) }
func (noHooks) Answered(_ *flow.Step, _, _ *event.Event) Outcome          { return Outcome{} }
func (noHooks) LeftOut(context.Context, *flow.Step, *event.Event) Outcome { return AnsweredWith(nil) }

func (noHooks) Failed(_ *flow.View, _ *flow.Step, f Failing, _ egress.Result) Failing { return f }

func (noHooks) HeardHeaders(*event.Event) []backend.Header  { return nil }
func (noHooks) IsHeard(*flow.Channel, *backend.Record) bool { return false }

func (noHooks) CloseLink(_ context.Context, _ *flow.Step, e *event.Event) *event.Event { return e }

func (noHooks) CloseFailedLink(_ context.Context, _ *flow.Step, e *event.Event) *event.Event {
	return e
}

func (noHooks) Calls(*flow.Step, flow.Leg, *event.Event, bool, *atomic.Int64) Visit { return nil }

func (noHooks) Delayed(_ *flow.Step, _ *event.Event, left time.Duration) time.Duration { return left }

func (noHooks) IsCancelled(*flow.Step, *event.Event) bool       { return false }
func (noHooks) Ended(context.Context, *flow.Step, *event.Event) {}

func (noHooks) Follow(*flow.View)                                                      {}
func (noHooks) Found([]string)                                                         {}
func (noHooks) Entered(*flow.Step, *flow.Channel, *event.Event)                        {}
func (noHooks) LetterLeft(*flow.Step, *event.Event, time.Time, flow.Ending, time.Time) {}
