package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/scope"
)

// IntentNeed says for what an event waits if the intent of its call cannot be stored: see SayStoreAway.
const IntentNeed = "to store the intent of a call that is not repeatable"

// Intent lets an attempt at an unrepeatable call be sent at most once: see intentstore.go. Other calls have a nil Intent.
type Intent struct {
	// Logged: a call log decides between the copies of the event, so they neither wait for this attempt nor end because of it.
	Logged bool

	sender   *sender
	note     intentNote
	timeout  time.Duration // of other copies of the event
	stored   bool          // by this task
	err      error         // why the attempt was not sent
	answered bool
}

func (snd *sender) newIntent(s *flow.Step, key string, number int) *Intent {
	eng, in, run := snd.r.eng, snd.out.in, flow.RunOf(snd.at.Event)
	if eng.intents == nil {
		if eng.Warner.MayWarn(s.UID + IntentNeed) {
			eng.Logger.Warn("without a payload store a crash can repeat a call that is not repeatable: set claim-check.store", "subscription", s.FullName())
		}
		return nil
	}
	var lease string
	if in.lease != nil {
		lease = in.lease.ID() // with another lease the event may be a join of more parts
	}
	return &Intent{sender: snd, timeout: min(eng.Timeout(s), Patience), note: intentNote{
		intentName: intentName{
			Namespace: s.Channel.Namespace,
			Attempt:   scope.Of(run.Entry, key, run.LastWait, strconv.Itoa(run.Redrives), strconv.Itoa(number)),
		},
		Record: scope.Of(in.view().Name()),
		Route:  scope.Of(s.UID, string(run.Way.Order()), lease),
	}}
}

// Guard calls send, which makes the request req, and sees to it that the intent is stored first. Any goroutine may call it.
func (i *Intent) Guard(ctx context.Context, req *egress.Request, send func() egress.Result) egress.Result {
	if i == nil || i.stored { // within one attempt a request is sent again only after a 401
		return send()
	}
	var res egress.Result
	if _, ours := i.sender.r.eng.Sender.(*egress.Client); ours {
		req.BeforeSend = i.store // an event that only waits for a place at its server must have no intent yet
		res = send()
	} else if i.store(ctx) == nil { // another Sender may not know BeforeSend
		res = send()
	}
	if i.err != nil {
		return egress.Result{Err: i.err, Body: []byte(i.err.Error())}
	}
	return res
}

func (i *Intent) store(ctx context.Context) error {
	if !i.Logged {
		i.note.Deadline = time.Now().Add(i.timeout)
	}
	i.err = i.sender.r.eng.intents.create(ctx, &i.note)
	if i.stored = i.err == nil; i.Waits() && !errors.Is(i.err, errCopyInFlight) {
		i.err = fmt.Errorf("%w: %w", event.ErrPayloadUnavailable, i.err)
	}
	return i.err
}

// Waits reports whether the attempt was not made and is to be tried later, as the payload store is away or a copy is making it.
func (i *Intent) Waits() bool {
	return i != nil && i.err != nil && !errors.Is(i.err, errIntentCutOff) && !errors.Is(i.err, ErrCopyFinished)
}

// End is called by the task's goroutine with the result of the attempt. again: the server has not acted, and the next attempt
// will have the same number. Every other intent stays: a record that comes back may count its attempts from the start.
func (i *Intent) End(res *egress.Result, again bool) {
	switch {
	case i == nil, i.Waits(), !i.stored && i.err == nil:
	case i.stored && again:
		i.sender.r.eng.intents.withdraw(i.sender.r.work, &i.note)
	default:
		i.answered = res.Err == nil && !i.Logged
		i.sender.intents = append(i.sender.intents, i)
	}
}

// forgetAnswers is for a task that begins anew, and so no longer has the answers to its calls.
func (snd *sender) forgetAnswers() {
	for _, i := range snd.intents {
		i.answered = false
	}
}

// finishIntents lets the copies of a record end, once the answers to its calls are safe. An answer that is only stored beside
// its event does not count: if it cannot be read, that event comes to the step again, and must not be taken for a copy.
func (snd *sender) finishIntents(ending flow.Ending) {
	if leg := snd.at.Leg; ending == flow.GivenBack || ending == flow.Repeated || leg == flow.ToDeadLetter || leg == flow.ToReply && ending == flow.SetAside {
		return
	}
	for _, i := range snd.intents {
		if i.answered {
			snd.r.eng.intents.finish(snd.r.work, &i.note)
		}
	}
}

// hasMetCopy reports whether another task has begun one of this task's calls.
func (snd *sender) hasMetCopy() bool {
	return slices.ContainsFunc(snd.intents, func(i *Intent) bool { return !i.stored })
}

// deleteIntents is called when the record is settled.
func (snd *sender) deleteIntents() {
	for _, i := range snd.intents {
		snd.r.eng.intents.deleteLater(i.note.intentName)
	}
}
