package channel

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/engine/workflow"
)

// toStep makes one attempt to have the step process the event.
func (t *task) toStep(s *flow.Step) outcome {
	if s.StoppedHere() {
		return t.atPausedStep(s)
	}
	if t.at.travel == Stored {
		t.stepsAtHead = s.Steps()
		if pause := untilDue(t.at.event); pause > 0 {
			return waitFor(action{wait: sidelog.NextPause(pause)})
		}
		if run := flow.ContextIn(t.at.event); run.Returning && run.Returns != "" {
			return t.returnFrom(s, nil)
		}
		if t.r.d.isOrphanedRun(s, t.at.event) {
			return failedAt(s.Channel.URL, egress.Result{Err: errNoWorkflow})
		}
	}
	return t.r.d.kinds[s.Kind](t, s)
}

// callURL is the work of a step that has a subscriber.
func (t *task) callURL(s *flow.Step) outcome {
	if t.r.d.answersLate(s) && flow.ContextOf(t.at.event).WasChosenAt(s) {
		return endAs(Completed) // it has come back from the Broker with its choice, and the filter still matches
	}
	if t.at.travel == Stored {
		if o := t.at.beforeAttempt(s); o.verdict != undecided {
			return o
		}
		t.in.keepAttempts(&t.at)
		t.chain.started = time.Now()
	}
	if t.wantsTurn(s) {
		return waitFor(action{turnAt: s.Subscriber})
	}
	t.turn = false
	if s.Can(flow.RunInPod) && t.sender.relay.early == nil {
		if res := t.runInPod(s); res.Outcome != NotRun {
			return t.backFromPod(s, &res)
		}
	}
	if t.at.travel == InPod {
		return outcome{verdict: mustBeStored} // there is no other pod with room
	}
	var link *offeredLink
	if t.r.d.answersLate(s) {
		link = t.offerLink(s)
	}
	o, res := t.call(s)
	if s.Shadow != nil {
		t.r.d.shadows.Offer(s, t.at.event, &t.hops.hop, res, t.r.d.timeout(s))
	}
	if t.at.travel == Stored {
		t.chain.started = t.chain.started.Add(res.Waited) // until then no work was at risk
	}
	t.chain.started = t.chain.started.Add(res.Moved)
	switch {
	case link != nil && isPromise(res):
		o = t.promised(s, link, res)
	case res.Discarded:
		t.r.d.bodyDiscarded(s, t.at.event)
	case res.Err == nil:
		t.sender.keep(res.Reply)
	case o.verdict == undecided && errors.Is(res.Err, errPaused):
		return endAs(t.endPaused(s))
	}
	o.unrepeatable = s.Unrepeatable
	return o
}

// untilDue returns how long a delayed event (event.Event.DeliverAt) is still to wait, or 0. It waits before its step,
// in side logs of its own: it is no backlog, and nothing is wrong.
func untilDue(e *event.Event) time.Duration {
	at := e.DeliverAt()
	if at.IsZero() {
		return 0
	}
	return max(0, time.Until(at))
}

// wantsTurn reports whether an event has to wait for its turn at the step.
func (t *task) wantsTurn(s *flow.Step) bool {
	_, paced := t.r.d.Sender.(egress.Pacer)
	return paced && s.Subscriber.Rate > 0 && !t.turn
}

// call sends the event to the step. An answer to a Broker is for the Triggers that exist by then, so no
// table is held meanwhile, or a new Trigger would be ready only once the longest call is over.
func (t *task) call(s *flow.Step) (outcome, *egress.Result) {
	if s.ReplyBroker == nil && s.DeadLetterBroker == nil {
		return t.sender.send(s, ToStep, s.Subscriber, t.at.event)
	}
	t.holders.Release()
	defer t.hold()
	return t.sender.send(s, ToStep, s.Subscriber, t.at.event)
}

// mayPassNow reports whether reply may be handed to the step n, which follows, without being stored. ran and risk are
// the chain's steps and work so far.
func (r *runner) mayPassNow(n *flow.Step, reply *event.Event, ran []string, risk time.Duration) bool {
	switch {
	case len(ran) >= flow.MaxSteps, slices.Contains(ran, n.UID), untilDue(reply) > 0:
		return false
	case r.fetch.Err() != nil:
		return false // stopping: make it safe rather than go on
	case risk >= time.Duration(r.d.checkpointAfter.Load()):
		return false // too much work at risk
	case r.isForeign(n):
		return false
	}
	return !r.d.tight(reply) // else, if trouble came, the event could not be stored
}

// tight reports whether e, with its progress header, may exceed the backend's record limit.
func (d *Dispatcher) tight(e *event.Event) bool {
	size := event.RecordSize(e) + flow.ContextSize(e)
	switch {
	case d.Claims.IsLarge(e):
		size += payload.HeaderSize - len(e.Data)
	case e.Payload != nil:
		size += payload.HeaderSize
	}
	return size > d.limit-flow.MaxProgressHeader
}

// toReply hands the step's answer to where the subscription wants it. A nested flow returns once its own reply has the
// answer.
func (t *task) toReply(s *flow.Step) outcome {
	if hasCaller(t.at.event) && !isNested(t.at.event) && s.Last() { // a joined event that was a dead letter
		t.caller.answerCaller(s, t.at.reply)
		t.mark(flow.WithoutCaller(t.at.event))
		return outcome{}
	}
	switch {
	case !wantsAnswer(t.at.reply) || !s.Last():
		return t.reply(s, t.at.reply)
	case !isNested(t.at.reply):
		return t.reply(s, flow.WithoutCaller(t.at.reply))
	}
	o := t.reply(s, flow.ContextOf(t.at.reply).OnlyRun().On(t.at.reply))
	if o.action.do == end && o.action.ending != GivenBack {
		return t.returnFrom(s, t.at.reply)
	}
	return o
}

func (t *task) reply(s *flow.Step, answer *event.Event) outcome {
	switch {
	case s.Reply == nil:
		return endAs(Completed) // no longer wanted
	case s.ReplyBroker != nil:
		return t.replyToBroker(s, answer)
	case s.ReplyChannel != nil && s.ReplyChannel.IsWorkflow(): // it may emit to the Broker that the event has come from
		return t.published(s.ReplyChannel, t.out.publish(s, ToReply, s.ReplyChannel, answer, repliesLeftHeader(t.chain.repliesLeft)...))
	case s.ReplyChannel != nil:
		return t.published(s.ReplyChannel, t.out.publish(s, ToReply, s.ReplyChannel, answer))
	case s.Reply.Channel != "":
		return outcome{verdict: channelMissing}
	case s.Channel.Trigger != nil: // it goes to a Broker that has to be asked whether it may
		if t.r.d.answersBroker(s, t.chain.repliesLeft); t.chain.repliesLeft <= 1 {
			return refusedAt(s.Reply.Target.URL, 0, t.r.d.circles.Err(s))
		}
		answer = answer.With(event.Attribute{Name: repliesAttribute, Value: strconv.Itoa(t.chain.repliesLeft)})
	}
	o := t.at.beforeAttempt(s)
	if o.verdict == undecided {
		o, _ = t.sender.send(s, ToReply, &s.Reply.Target, answer)
	}
	return o
}

// toSpill stores the event in the channel of the step that it was entering, with the attempts so
// far. That log's reader tries again.
func (t *task) toSpill(s *flow.Step) outcome {
	var seen []backend.Header
	if !t.at.tried.None() {
		seen = append(seen, t.r.d.sign.Header(t.at.event, s.UID, &flow.Progress{Tried: t.at.tried}))
	}
	seen = t.at.steps.AppendTo(append(seen, repliesLeftHeader(t.chain.repliesLeft)...))
	return t.published(s.Channel, t.out.publish(s, ToSpill, s.Channel, t.at.event, seen...))
}

// sender is the component of a task that makes its attempts over HTTP.
type sender struct {
	r     *runner
	at    *legState
	chain *chainState
	hops  *reporter
	out   *writer

	replies budget.Replies
	relay   relay
}

// send makes one attempt over the wire. A failure that says nothing about the target is not counted.
func (snd *sender) send(s *flow.Step, leg Leg, target *egress.Target, e *event.Event) (outcome, *egress.Result) {
	d := snd.r.d
	timeout := d.timeout(s)
	dest := s.Address
	if leg != ToStep {
		dest = target.Display()
	}
	h := snd.hops.call(s, leg, dest, e)
	var span Span
	if early := snd.relay.early; early != nil {
		h.Event, span = early.traced(e), early.span
	} else {
		span = d.begin(h)
	}
	snd.hops.begins(h, timeout, 0)
	defer snd.hops.ends()
	res, referred := snd.attempt(s, leg, target, h.Event, timeout)
	if res.Reply == nil || res.Err != nil {
		snd.relay.abort(&snd.out.stored)
	}
	if leg == ToStep && s.Unrepeatable {
		res = withoutWaitForStore(res)
	}
	var o outcome
	switch {
	case leg == ToStep && succeededAnyway(s, res):
		o, res = unusableAnswer(res), egress.Result{Status: res.Status}
	case res.Err == nil && leg == ToStep:
		o = answeredWith(res.Reply)
	case res.Err == nil:
		o = endAs(delivered[leg])
	case snd.r.work.Err() != nil:
		o = endAs(GivenBack)
	case res.Again, errors.Is(res.Err, errPaused):
	case storeDown(res):
		o.verdict = storeAway
	case res.Status == http.StatusConflict && !target.NoKey:
		o = snd.at.afterConflict(s, res, snd.othersMayBeAtWork())
		h.Pause, h.Final = o.retry.pause, o.retry.final
	default:
		o = snd.at.afterAttempt(s, res)
		h.Pause, h.Final = o.retry.pause, o.retry.final
	}
	res.Attempts = h.Attempt
	h.Took, h.Result, h.Reference = time.Since(h.Start), &res, referred
	d.end(h, span)
	snd.hops.spilled = NoSpill
	return o, &res
}

// othersMayBeAtWork reports whether another process may have made the attempt that has just ended, a short time ago.
func (snd *sender) othersMayBeAtWork() bool {
	in, began := snd.out.in, cmp.Or(snd.chain.started, snd.hops.hop.Start)
	if snd.at.tried.NotBefore.After(in.origin().Due.Add(time.Millisecond)) {
		return false // this task has made the attempt before
	}
	return began.Sub(in.othersUntil(began)) < workflow.Patience
}

// attempt sends e, or a reference to its data.
func (snd *sender) attempt(s *flow.Step, leg Leg, target *egress.Target, e *event.Event, timeout time.Duration) (res egress.Result, referred bool) {
	d := snd.r.d
	if snd.relay.early != nil {
		res = snd.relay.finish(&snd.replies, &snd.out.stored, &snd.hops.underWay.called)
		return snd.takeReply(s, res, payload.Handed{Event: e, Owner: s.ReplyOwner()}), false
	}
	if target.Reference && d.Claims.IsLarge(e) {
		var err error
		if e, err = snd.out.rehome(s.Channel, e); err != nil {
			return egress.Result{Err: fmt.Errorf("%w: %w", egress.ErrPayload, err)}, true
		}
	}
	req := egress.Request{
		Target: target, Event: e, Namespace: s.Namespace, PreferReply: leg == ToStep,
		ReplyOwner: s.ReplyOwner(), Called: &snd.hops.underWay.called,
	}
	req.IdempotencyKey = idempotencyKey(s, snd.at.steps, leg, target, e)
	req.Once = s.Unrepeatable && leg != ToDeadLetter
	if leg == ToStep {
		req.ReplyMemory = replyMemory(s, &snd.replies)
		if s.UID == snd.r.uid {
			req.Queue = snd.r.queue
		}
		if !snd.chain.stepwise {
			snd.relay = relay{
				Replies: &snd.replies, r: snd.r, step: s, event: snd.at.event,
				ran: snd.chain.ran, repliesLeft: snd.chain.repliesLeft, risk: snd.hops.hop.Start.Sub(snd.chain.started),
			}
			req.Relay = &snd.relay
		}
	}
	ref, err := snd.complete(s, leg, &req)
	if err != nil {
		return egress.Result{Err: fmt.Errorf("%w: %w", egress.ErrPayload, err)}, target.Reference
	}
	res = d.Sender.Send(snd.r.work, &req, s.Policy.Format, timeout)
	return snd.takeReply(s, res, payload.Handed{Event: e, Link: ref, Owner: req.ReplyOwner}), ref != ""
}

// takeReply removes from an answer the references and the link that were made for the attempt.
func (snd *sender) takeReply(s *flow.Step, res egress.Result, to payload.Handed) egress.Result {
	reply, err := snd.r.d.Claims.Returned(snd.r.work, res.Reply, to)
	if reply != nil && s.AnswersWithin > 0 {
		reply = reply.Drop(LinkAttribute)
	}
	if len(res.Body) > 0 && snd.r.d.answersLate(s) {
		res.Body = maskToken(res.Body, []byte(snd.r.d.linkToken(s, to.Event)))
	}
	if res.Reply = payload.WithoutOriginLink(s.Channel, reply); err != nil {
		res.Err = err
	}
	if reply == nil {
		snd.replies.Failed()
	}
	return res
}

// complete adds to a request the URLs and headers that are made for each attempt. It returns the reference
// that stands for the event's data, "" if the data is sent.
func (snd *sender) complete(s *flow.Step, leg Leg, req *egress.Request) (ref string, err error) {
	d := snd.r.d
	if req.Target.Reference && req.Event.Payload != nil {
		if req.Event, ref, req.Extra, err = d.Claims.ByReference(snd.r.work, req.Event); err != nil {
			return "", err
		}
	}
	if leg == ToStep && d.answersLate(s) {
		req.Event, req.Fields = d.withLink(s, req.Event), termFields
	}
	switch {
	case s.EntersBranchOverHTTP(leg):
		req.Extra, err = d.codec.AppendContextField(snd.r.work, req.Extra, s.Channel, req.Event)
	case leg == ToStep:
		req.Event, err = d.Claims.WithOriginLink(snd.r.work, s.Channel, req.Event)
	case leg == ToReply && s.RepliesOverHTTP():
		req.Extra, err = d.codec.AppendContextField(snd.r.work, req.Extra, s.Channel, req.Event)
	case leg == ToReply && (s.Part.Filter || s.Channel.Trigger != nil): // its branch, or its Broker, has an EventPolicy
		req.Extra, err = d.codec.AppendContextField(snd.r.work, req.Extra, s.Channel, flow.ContextOf(req.Event).OnlyRun().On(req.Event))
	}
	return ref, err
}

// The large answer of a step is stored before it goes on, unless the next step gets it at once: then
// it stays in memory if there is room, and is stored only if a record needs it.
//
//	step 1 --16 MiB--> memory --16 MiB--> step 2 answers
//	                      '-- step 2 fails --> the store of payloads, and a record that refers to it
//
// Nothing is lost with the memory: the record that the chain began with is settled at its end. The next step may
// even read the answer while it comes: see relay.go.

// replyMemory returns the memory in which a large answer of s may be kept, or nil if it must go to the store.
func replyMemory(s *flow.Step, m *budget.Replies) egress.ReplyMemory {
	switch {
	case s.Shadow != nil:
		return nil // the shadow's answer is not in memory either, and the two are compared
	case s.ReplyChannel == nil, s.ReplyBroker != nil && s.ReplyChannel.ShortCircuit == Always,
		s.Next != nil && s.CallNext && s.Next.Can(flow.TakeFromMemory):
		return m
	}
	return nil
}

// keep counts the memory of an answer, and remembers its payload.
func (snd *sender) keep(reply *event.Event) {
	if reply == nil || reply == snd.at.event {
		return
	}
	snd.replies.Came(int64(len(reply.Data)))
	snd.out.stored.Answered(snd.at.event.Payload, reply.Payload)
}

// inherit returns the answer of s with the carried attributes and the Context of the event that s got.
func inherit(s *flow.Step, got, reply *event.Event) *event.Event {
	if s.Channel.Carry != "" {
		reply = reply.Inherit(got, s.Channel.Carry)
	}
	return flow.PassContext(s, got, reply)
}
