package engine

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// Outcome is what the work of a leg reports. route.go makes the next leg of it.
type Outcome struct {
	Verdict Verdict
	// Step and Position say where the event is now, if the work has taken it elsewhere. The verdict is about that step.
	Step     *flow.Step
	Position Position
	// Earlier: the step got the event a while ago, and its flow may have been edited since.
	Earlier bool
	// Unrepeatable: a step was called that must not run twice.
	Unrepeatable bool

	Answer   *event.Event
	Unusable *egress.Result // the step has succeeded, but with no valid answer
	Failure  *Failure
	Retry    *Retry
	Detour   Detour
	action   action
}

// Verdict says how the work of a leg has ended.
type Verdict uint8

// The verdicts.
const (
	Undecided      Verdict = iota // the leg is still to be done
	Moved                         // the event has another Position, and the checks are asked again
	Answered                      // the step is through with the event; Answer may be nil
	AttemptFailed                 // Retry counts the attempt
	Failed                        // for good; Answer is set if a redrive is to begin with it
	PayloadLost                   // the dead letter has to go without its data
	MustBeStored                  // the event cannot go on from memory
	Delayed                       // the event has a time at which it is due
	CannotBeStored                // it is too large for its step's log
	AnswerIsBack                  // a pod could not hand the answer to the next step
	StepMoved                     // an edit has given the step another subscription, and the record stays where it is
	InputNotKept                  // the event is needed, and has to be made anew
	StepGone                      // the step or its join has left the table
	ChannelMissing                // the channel that the answer is for may come with the next table
	StoreAway                     // the payload store is away, or a channel has no room
	OthersAway                    // something else has to come first
	BackendAway
	MustDetour // a subsystem has work to do first, such as handing a part to its join
	DetourDone // the leg follows now
	LeaseTaken // Detour is a Lease, which the task holds from now on
	LeaseLost  // another process has taken over
	Dropped    // somebody has ended the wait by hand, with its event
	Cancelled  // somebody has cancelled the run
	Acted      // action says how the task waits or ends
)

// AnsweredWith is the outcome of a step that has answered with e, which may be nil.
func AnsweredWith(e *event.Event) Outcome { return Outcome{Verdict: Answered, Answer: e} }

// FailedAt is the outcome of an event that has failed for good at dest; "": at its step.
func FailedAt(dest string, res egress.Result) Outcome {
	return Outcome{Verdict: Failed, Failure: &Failure{Dest: dest, Result: res}}
}

// RefusedAt is the failure of an event that dest will never take. status is the HTTP status that fits, or 0.
func RefusedAt(dest string, status int, why error) Outcome {
	return FailedAt(dest, egress.Result{Status: status, Body: []byte(why.Error()), Attempts: 1, Err: why})
}

// EndAs is the outcome that ends the task.
func EndAs(e flow.Ending) Outcome { return Outcome{Verdict: Acted, action: action{do: end, ending: e}} }

// WaitFor is the outcome that repeats the leg after a pause, and counts no attempt.
func WaitFor(pause time.Duration) Outcome { return waitFor(action{wait: pause}) }

func waitFor(a action) Outcome {
	a.do = wait
	return Outcome{Verdict: Acted, action: a}
}

// At returns o as the outcome of an event that has come to s.
func (o Outcome) At(s *flow.Step, p Position) Outcome {
	o.Step, o.Position = s, p
	return o
}

// Failure is why an event is to be dead-lettered.
type Failure struct {
	Dest   string // the URL that failed; "": the step's
	Task   string // of a workflow
	Result egress.Result
	// Unsealed: the event says that it is a stored run, and is none of ours. So it names no task.
	Unsealed bool

	letter *event.Event
}

// action is what a task does between two legs.
type action struct {
	do     verb
	ending flow.Ending
	stuck  bool
	stays  bool // waits for the backend: there is no side log for the event
	wait   time.Duration
	turnAt *egress.Target // the step whose next turn is waited for, nil for a time
}

type verb uint8

const (
	proceed verb = iota // with the leg that task.at names
	wait                // and then proceed
	end
)
