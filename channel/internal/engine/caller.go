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

// hasCaller reports whether a caller expects the flow's answer to e.
func hasCaller(e *event.Event) bool { return flow.ContextIn(e).Caller.ID != "" }

// answerer is the component of a task that answers the event's caller.
type answerer struct {
	r   *runner
	at  *LegState
	out *writer

	owed  *callers.Owed // the answer to store before the record is acked; usually nil
	tried *callers.Owed // the answer that storeEarly last tried to store
	wakes *callers.Owed // the answer to pass to Hooks.WakeCaller once owed is stored
}

// answerCaller gives the caller the flow's final answer, which may be nil. It returns the event to forward.
func (an *answerer) answerCaller(s *flow.Step, reply *event.Event) *event.Event {
	var a callers.Answer
	if reply != nil {
		// A large answer may have been buffered on local disk for a next step that an edit has since removed. Move it to the payload store,
		// where the waiting client can read it.
		if reply = flow.WithoutCaller(reply); payload.Spooled(reply) {
			reply, _ = an.out.rehome(s.Channel, reply) // ignore the error: storeAnswer tries again
		}
		switch {
		case s.PassesOn():
		case reply.Payload != nil && !an.hasCapacity():
			a.Failure = callers.NoRoom(s.StepName())
		default:
			a.Event = reply
			payload.Share(reply) // keep the payload after the ack, because the caller may read it later
			an.out.stored.Publishing(reply.Payload)
		}
	}
	an.notifyCaller(s, a)
	return reply
}

// hasCapacity reports whether the namespace of the waiting client has enough storage quota left for another answer.
func (an *answerer) hasCapacity() bool {
	claims := an.r.eng.Claims
	return claims == nil || claims.Room().RoomForAnswers(flow.ContextOf(an.at.Event).Caller.Namespace) == nil
}

// failCaller notifies the caller that the event failed permanently at s. The dead letter still names the caller, so a redrive can
// replace the failure with a new answer.
func (an *answerer) failCaller(s *flow.Step, res egress.Result) {
	if !hasCaller(an.at.Event) {
		return
	}
	f := &callers.Failure{Step: s.StepName(), Attempts: res.Attempts, Status: res.Status, Error: callers.JSON(problemOf(res))}
	if errors.Is(res.Err, flow.ErrStepRemoved) {
		f.Step = "(removed)" // do not name s: it only took over the position of the step that failed
	}
	if res.Err != nil {
		f.Reason = history.Reason(res.Status, res.Err.Error(), string(res.Body))
	}
	if res.Status != 0 {
		f.Text = strings.ToValidUTF8(string(res.Body), "")
	}
	an.notifyCaller(s, callers.Answer{Failure: f})
}

func (an *answerer) notifyCaller(s *flow.Step, a callers.Answer) {
	waiting, caller := an.r.eng.Callers, flow.ContextOf(an.at.Event).Caller
	if an.owed, an.wakes = nil, nil; waiting == nil {
		return
	}
	handed := waiting.Hand(caller, a)
	if caller.Workflow { // always wake a calling workflow run: Hand may have given the answer to a stale copy of that run
		an.wakes = &callers.Owed{Caller: caller, Answer: a}
	}
	// Store the answer if no waiting request took it. Also store it if the client may come back for it: a client that chose its own token
	// can ask again, and the download of a large answer can fail.
	if !handed || caller.Named || a.Event != nil && a.Event.Payload != nil {
		if a.Event != nil && a.Event.Payload == nil && !an.hasCapacity() {
			a = callers.Answer{Failure: callers.NoRoom(s.StepName())}
		}
		an.owed = &callers.Owed{Caller: caller, Channel: s.Channel, Answer: a}
	}
}

// storeEarly tries once to store the flow's answer where the waiting client can fetch it. Doing so before the event is forwarded keeps a
// slow reply address or dead letter sink from delaying the client.
func (an *answerer) storeEarly() {
	if an.tried == an.owed {
		return
	}
	if an.tried = an.owed; an.r.putAnswer(an.owed) == nil {
		an.owed = nil
	}
}

// storeForRun stores the answer of a flow that a workflow has called. It tries once, and fails if the payload store is down. The write
// cannot be postponed as it can for other callers, because the workflow needs the answer as soon as we wake it.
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

// errDropped is the failure reported to a caller when an operator drops its waiting event.
var errDropped = errors.New("dropped by hand while it waited")

// problem is an error with a JSON representation, such as a workflow error.
type problem interface {
	error
	JSON() []byte
}

// problemOf returns the JSON form of res.Err, or "" if that error does not implement problem.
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
