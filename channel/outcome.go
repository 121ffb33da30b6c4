package channel

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// outcome is what the work of a leg reports. route.go makes the next leg of it.
type outcome struct {
	verdict verdict
	// step and place say where the event is now, if the work has taken it elsewhere. The verdict is about that step.
	step  *flow.Step
	place place
	// earlier: the step got the event a while ago, and its flow may have been edited since.
	earlier bool
	// unrepeatable: a step was called that must not run twice.
	unrepeatable bool

	answer   *event.Event
	unusable *egress.Result // the step has succeeded, but with no valid answer
	failure  *failure
	retry    *retry
	part     *pendingPart
	action   action
}

type verdict uint8

const (
	undecided      verdict = iota // the leg is still to be done
	answered                      // the step is through with the event; answer may be nil
	attemptFailed                 // retry counts the attempt
	failed                        // for good; answer is set if a redrive is to begin with it
	payloadLost                   // the dead letter has to go without its data
	mustBeStored                  // the event cannot go on from memory
	delayed                       // the event has a time at which it is due
	cannotBeStored                // it is too large for its step's log
	answerIsBack                  // a pod could not hand the answer to the next step
	stepMoved                     // an edit has given the step another subscription, and there are no side logs
	inputNotKept                  // the event is needed, and has to be made anew
	stepGone                      // the step or its join has left the table
	channelMissing                // the channel that the answer is for may come with the next table
	storeAway                     // the payload store is away, or a channel has no room
	othersAway                    // something else has to come first
	backendAway
	becamePart // the event, or its answer, is a part of a join
	partStored // and the task has more to do
	partIsLast // the task holds the wait that the part has ended
	joinLost   // another process leads the join now
	dropped    // somebody has ended the wait by hand, with its event
	cancelled  // somebody has cancelled the run
	acted      // action says how the task waits or ends
)

func answeredWith(e *event.Event) outcome { return outcome{verdict: answered, answer: e} }

func failedAt(dest string, res egress.Result) outcome {
	return outcome{verdict: failed, failure: &failure{dest: dest, result: res}}
}

// refusedAt is the failure of an event that dest will never take. status is the HTTP status that fits, or 0.
func refusedAt(dest string, status int, why error) outcome {
	return failedAt(dest, egress.Result{Status: status, Body: []byte(why.Error()), Attempts: 1, Err: why})
}

func endAs(e Ending) outcome { return outcome{verdict: acted, action: action{do: end, ending: e}} }

func waitFor(a action) outcome {
	a.do = wait
	return outcome{verdict: acted, action: a}
}

// at returns o as the outcome of an event that has come to s.
func (o outcome) at(s *flow.Step, p place) outcome {
	o.step, o.place = s, p
	return o
}

// failure is why an event is to be dead-lettered.
type failure struct {
	dest   string // the URL that failed; "": the step's
	task   string // of a workflow
	result egress.Result
	letter *event.Event
}

// action is what a task does between two legs.
type action struct {
	do     verb
	ending Ending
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
