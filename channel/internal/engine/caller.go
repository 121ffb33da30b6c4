package engine

import (
	"errors"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// AnswersLost returns how many answers could not be stored for their callers.
func (eng *Engine) AnswersLost() uint64 {
	if eng.Answers == nil {
		return 0
	}
	return eng.Answers.Lost() + eng.answerWrites.lost.Load()
}

// hasCaller reports whether somebody wants the answer to e.
func hasCaller(e *event.Event) bool { return flow.ContextIn(e).Caller.ID != "" }

// answerer is the component of a task that answers the event's caller.
type answerer struct {
	r   *runner
	at  *LegState
	out *writer

	owed  *callers.Owed // to be stored before the record is settled; nil for nearly all
	tried *callers.Owed // by storeEarly
	wakes *callers.Owed // for Hooks.WakeCaller, after owed is stored
}

// answerCaller tells the caller of the answer of s, nil for none, which ends the flow. It returns the answer as
// it goes on.
func (an *answerer) answerCaller(s *flow.Step, reply *event.Event) *event.Event {
	var a callers.Answer
	if reply != nil {
		if reply = flow.WithoutCaller(reply); payload.Spooled(reply) { // an edit has made s the last step
			reply, _ = an.out.rehome(s.Channel, reply) // after a failure, storeAnswer tries again
		}
		switch {
		case s.PassesOn():
		case reply.Payload != nil && !an.hasCapacity():
			a.Failure = callers.NoRoom(s.StepName())
		default:
			a.Event = reply
			payload.Share(reply) // the caller may read it for longer than any record lasts
			an.out.stored.Publishing(reply.Payload)
		}
	}
	an.tellCaller(s, a)
	return reply
}

// hasCapacity reports whether the caller's namespace may store another answer.
func (an *answerer) hasCapacity() bool {
	claims := an.r.eng.Claims
	return claims == nil || claims.Room().RoomForAnswers(flow.ContextOf(an.at.Event).Caller.Namespace) == nil
}

// failCaller tells the caller that the event has failed for good at s. The dead letter keeps its
// caller, so the caller finds another answer after a redrive.
func (an *answerer) failCaller(s *flow.Step, res egress.Result) {
	if !hasCaller(an.at.Event) {
		return
	}
	f := &callers.Failure{Step: s.StepName(), Attempts: res.Attempts, Status: res.Status, Error: callers.JSON(problemOf(res))}
	if errors.Is(res.Err, flow.ErrStepRemoved) {
		f.Step = "(removed)" // s has only taken its number
	}
	if res.Err != nil {
		f.Reason = history.Reason(res.Status, res.Err.Error(), string(res.Body))
	}
	if res.Status != 0 {
		f.Text = strings.ToValidUTF8(string(res.Body), "")
	}
	an.tellCaller(s, callers.Answer{Failure: f})
}

func (an *answerer) tellCaller(s *flow.Step, a callers.Answer) {
	waiting, caller := an.r.eng.Callers, flow.ContextOf(an.at.Event).Caller
	// A request that cannot read the answer's payload sends its caller to the stored answer.
	if an.owed, an.wakes = nil, nil; waiting == nil {
		return
	}
	handed := waiting.Hand(caller, a)
	if caller.Workflow { // even if it was handed: that may have been to a stale copy of the run, while the run waits in its mailbox
		an.wakes = &callers.Owed{Caller: caller, Answer: a}
	}
	if !handed || caller.Named || a.Event != nil && a.Event.Payload != nil {
		if a.Event != nil && a.Event.Payload == nil && !an.hasCapacity() {
			a = callers.Answer{Failure: callers.NoRoom(s.StepName())}
		}
		an.owed = &callers.Owed{Caller: caller, Channel: s.Channel, Answer: a}
	}
}

// storeEarly makes one attempt to store the answer before the flow's reply or a sink is called, which may take long.
func (an *answerer) storeEarly() {
	if an.tried == an.owed {
		return
	}
	if an.tried = an.owed; an.r.putAnswer(an.owed) == nil {
		an.owed = nil
	}
}

// storeForRun makes one attempt to store the answer for a workflow's run, and returns an error while the payload store is away.
// This answer cannot wait in a side log, because the task has yet to wake the run.
func (an *answerer) storeForRun() error {
	switch err := an.r.eng.Answers.PutOnce(an.r.work, an.owed); {
	case err == nil:
		an.owed = nil
	case isOutage(err):
		an.r.eng.Warner.SayStoreAway(an.r.uid, "to answer the workflow that has called them", err)
		return err
	}
	return nil
}

// errDropped is what the caller of a dropped wait hears.
var errDropped = errors.New("dropped by hand while it waited")

// problem is an error that describes itself in JSON, as those of workflows do.
type problem interface {
	error
	JSON() []byte
}

// problemOf returns the problem in a result as JSON, "" if it has none.
func problemOf(res egress.Result) string {
	if p, is := errors.AsType[problem](res.Err); is {
		return string(p.JSON())
	}
	return ""
}

// CancelledAt is the answer for the caller of a run that was cancelled at a step.
func CancelledAt(step string) callers.Answer {
	return callers.Answer{Failure: &callers.Failure{Step: step, Reason: "cancelled", Cancelled: true}}
}
