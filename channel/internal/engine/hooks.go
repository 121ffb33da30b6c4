package engine

import (
	"cmp"
	"context"
	"maps"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// This file and recorder.go have all that the engine asks of the subsystems. taskviews.go and inbox.go have what it offers them.

// Hooks are the capabilities beyond a plain event. With the zero value there are none.
type Hooks struct {
	// Kinds has the work of each further kind of step. A kind takes no short cuts until flow.Step.Can allows them.
	Kinds map[flow.Kind]Work
	// Checks are asked before each leg, in their order: see checks.go.
	Checks []Check

	Branches      Branches
	Listeners     Listeners
	Links         Links
	Cancellations Cancellations
	Recorder      Recorder

	// Notes returns nil if there is nothing to record of a task whose event is at s. It is asked again at the next step.
	Notes func(t Task, s *flow.Step, e *event.Event) Notes
	// OfferLink returns the link for an attempt at a step that may answer late, or nil. The error is the payload store's.
	OfferLink func(Task, *flow.Step) (StepLink, error)
	// Admit returns the permit for an attempt at a step with a limit by key, or else how the event waits.
	Admit func(Task, *flow.Step) (Permit, Outcome)
	// CountWaiting returns how many runs wait at a subscription, as in Status.
	CountWaiting func(uid string) (unanswered, unjoined, limited int64)
	// ReadInbox reads the inbox of a subscription, and returns when Inbox.Read has.
	ReadInbox func(Inbox)
	// WakeCaller brings the answer of a flow to a caller that is a stored run. It is repeated until it succeeds.
	WakeCaller func(Task, *callers.Owed) error
	// WithNewest returns a dead letter as a redrive with the newest definition of its step sends it.
	WithNewest func(_ context.Context, _ *flow.Step, _ *event.Event, renames map[string]string) (*event.Event, error)
	// LastDeathAfter returns when a process last died after a time, or zero.
	LastDeathAfter func(time.Time) time.Time
}

// Work does something with the event of a task at a step.
type Work func(Task, *flow.Step) Outcome

// Detour is work that a subsystem has to do before the next leg. The subsystem's Check finds it in the LegState.
type Detour interface {
	// Host returns the UID of the subscription whose stored state the work changes.
	Host() string
}

// Lease is the sole right to go on with something that a subsystem has stored, such as the parts of a join. The task settles it just
// before its own record, so after a crash both come back.
type Lease interface {
	Detour
	// ID sets the records that the task stores apart from those that it would store with another lease.
	ID() string
	// Since returns when the lease became due, if the task was started for it, and since when this process could take it.
	Since() (due, led time.Time)
	// Settle notes that the outcome is safe. It is repeated until it succeeds.
	Settle(flow.Ending) error
	// Release gives the lease back, unless it is settled.
	Release()
}

// Permit is the right to make one attempt under a limit by key.
type Permit interface {
	egress.Ticket
	// Answered ends it with the result of its attempt. End does so without one, and may be called again.
	Answered(*egress.Result, *egress.Policy)
	End()
}

// Link is a URL for a late answer that goes out with one attempt.
type Link interface {
	Attach(*egress.Request)
	// Detach removes the link from the answer or the error, which others may read.
	Detach(egress.Result) egress.Result
}

// StepLink is the Link of a step.
type StepLink interface {
	Link
	// Promised returns the outcome of an attempt that has got 202.
	Promised(*egress.Result) Outcome
}

// Branches follows events through the branches of a Parallel that joins.
type Branches interface {
	// AddEntry adds headers to a record that enters a channel.
	AddEntry(*flow.Channel, *backend.Record)
	// TakenBy returns the Context of an event that s hands to a nested flow.
	TakenBy(s *flow.Step, e *event.Event) flow.Context
	// Answered is Undecided unless a join takes the answer of s to e, which may be nil.
	Answered(s *flow.Step, e, answer *event.Event) Outcome
	// LeftOut returns the outcome of an event whose branch was removed.
	LeftOut(ctx context.Context, s *flow.Step, e *event.Event) Outcome
	// Failed returns f as it goes on after it has failed for good at s.
	Failed(v *flow.View, s *flow.Step, f Failing, last egress.Result) Failing
}

// Listeners marks a Broker's events for a workflow that listens. Such a record goes to the step's inbox, and starts no run.
type Listeners interface {
	HeardHeaders(*event.Event) []backend.Header
	IsHeard(*flow.Channel, *backend.Record) bool
}

// Links closes the link of an event that leaves its step, with an answer or as a dead letter. It returns the event without the link.
type Links interface {
	CloseLink(context.Context, *flow.Step, *event.Event) *event.Event
	CloseFailedLink(context.Context, *flow.Step, *event.Event) *event.Event
}

// Failing is an event that becomes a dead letter, with the step's answer if that could not be passed on.
type Failing struct {
	Event, Reply *event.Event
	// InBranch: a join hears of the failure, by Detour or earlier, and so the caller does not.
	InBranch bool
	Detour   Detour
}

// Cancellations knows the runs that must not go on.
type Cancellations interface {
	IsCancelled(*flow.Step, *event.Event) bool
	// Ended is told of each event that ends for that reason.
	Ended(context.Context, *flow.Step, *event.Event)
}

// withDefaults adds the engine's own kinds of step, and fills each gap with something that does nothing.
func (r Hooks) withDefaults() Hooks {
	kinds := map[flow.Kind]Work{
		flow.CallsURL:  own((*task).callURL),
		flow.CallsFlow: own((*task).callFlow),
		flow.PassesOn:  func(t Task, _ *flow.Step) Outcome { return AnsweredWith(t.At().Event) },
	}
	maps.Copy(kinds, r.Kinds)
	r.Kinds = kinds
	r.Branches = cmp.Or[Branches](r.Branches, noHooks{})
	r.Listeners = cmp.Or[Listeners](r.Listeners, noHooks{})
	r.Links = cmp.Or[Links](r.Links, noHooks{})
	r.Cancellations = cmp.Or[Cancellations](r.Cancellations, noHooks{})
	r.Recorder = cmp.Or[Recorder](r.Recorder, noHooks{})
	if r.OfferLink == nil {
		r.OfferLink = func(Task, *flow.Step) (StepLink, error) { return nil, nil }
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

// noHooks stands in where nothing waits, and nothing is cancelled or recorded.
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

func (noHooks) IsCancelled(*flow.Step, *event.Event) bool       { return false }
func (noHooks) Ended(context.Context, *flow.Step, *event.Event) {}

func (noHooks) Follow(*flow.View)                                                      {}
func (noHooks) Found([]string)                                                         {}
func (noHooks) Entered(*flow.Step, *flow.Channel, *event.Event)                        {}
func (noHooks) LetterLeft(*flow.Step, *event.Event, time.Time, flow.Ending, time.Time) {}
