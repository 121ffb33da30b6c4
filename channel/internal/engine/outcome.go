package engine

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// Outcome is the result of one leg (stage) of a delivery, such as calling the step. task.route chooses the next leg from it.
type Outcome struct {
	Verdict Verdict
	// Step and Position are set if the event has moved to another step. Verdict then says what happened at that step.
	Step     *flow.Step
	Position Position
	// Earlier means that the step received the event some time ago, so the flow may have been edited since.
	Earlier bool
	// Unrepeatable means that a step that must not run twice was called.
	Unrepeatable bool

	Answer   *event.Event
	Unusable *egress.Result // set if the step succeeded but its answer is invalid
	Failure  *Failure
	Retry    *Retry
	Detour   Detour
	action   action
}

// Verdict classifies an Outcome.
type Verdict uint8

// The values of Verdict.
const (
	Undecided      Verdict = iota // the leg has yet to run
	Moved                         // the event has a new Position, so the checks run again
	Answered                      // the step succeeded; Answer may be nil
	AttemptFailed                 // one attempt failed; Retry has the details
	Failed                        // the event failed permanently; a redrive resumes from Answer, if set
	PayloadLost                   // the dead letter must be sent without its data
	MustBeStored                  // the event must be stored in its step's log before it continues
	Delayed                       // the event is scheduled for a later time
	CannotBeStored                // the event is too large for its step's log
	AnswerIsBack                  // the answer cannot go straight to the next step: a pod returned it, or its branch is gone
	StepMoved                     // the flow changed: continue at the step's new subscription without moving the record
	InputNotKept                  // the step's input is needed but was not kept, so the chain runs again
	StepGone                      // the step or its join has left the table
	ChannelMissing                // the reply channel does not exist, but may appear in the next table
	StoreAway                     // the payload store is unavailable, or a channel is full
	OthersAway                    // the event waits for something else, e.g. a new table or a call made by a duplicate event
	BackendAway
	MustDetour // a subsystem has work to do first, such as adding a branch's answer to its join
	DetourDone // the subsystem has finished Outcome.Detour, so delivery continues
	LeaseTaken // Detour is a Lease, which the task holds from now on
	LeaseLost  // another process has taken over
	Dropped    // an operator ended the wait and dropped its event
	Cancelled  // the run was cancelled
	Acted      // Outcome.action says how the task waits or ends
)

// AnsweredWith is the outcome of a step that has answered with e, which may be nil.
func AnsweredWith(e *event.Event) Outcome { return Outcome{Verdict: Answered, Answer: e} }

// FailedAt returns the outcome of a permanent failure at the URL dest. An empty dest means the step itself.
func FailedAt(dest string, res egress.Result) Outcome {
	return Outcome{Verdict: Failed, Failure: &Failure{Dest: dest, Result: res}}
}

// RefusedAt returns a permanent failure for an event that dest can never accept. status is the closest HTTP status, or 0.
func RefusedAt(dest string, status int, why error) Outcome {
	return FailedAt(dest, egress.Result{Status: status, Body: []byte(why.Error()), Attempts: 1, Err: why})
}

// EndAs is the outcome that ends the task.
func EndAs(e flow.Ending) Outcome { return Outcome{Verdict: Acted, action: action{do: end, ending: e}} }

// WaitFor returns an outcome that makes the task pause and try again, without counting an attempt.
func WaitFor(pause time.Duration) Outcome { return waitFor(action{wait: pause}) }

func waitFor(a action) Outcome {
	a.do = wait
	return Outcome{Verdict: Acted, action: a}
}

// At returns a copy of o that moves the event to position p at step s.
func (o Outcome) At(s *flow.Step, p Position) Outcome {
	o.Step, o.Position = s, p
	return o
}

// Failure is why an event is to be dead-lettered.
type Failure struct {
	Dest   string // the URL that failed; "" means the step's own
	Task   string // the workflow task that failed, if any
	Result egress.Result
	// Unsealed means that the event looks like a saved workflow run but lacks our signature. The task names in it cannot be trusted, and
	// are dropped.
	Unsealed bool

	letter *event.Event
}

// action tells a task what to do next: proceed, wait or end.
type action struct {
	do     verb
	ending flow.Ending
	stuck  bool
	stays  bool // wait in memory, not in a side log, for example because the backend is down
	wait   time.Duration
	turnAt *egress.Target // if set, wait for this target's rate limiter instead of a fixed time
}

type verb uint8

const (
	proceed verb = iota // continue with the work that task.at describes
	wait                // wait, and then proceed
	end
)
