package engine

import (
	"cmp"
	"context"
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
)

// toStep makes one attempt to have the step process the event.
func (t *task) toStep(s *flow.Step) Outcome {
	if s.StoppedHere() {
		return t.atPausedStep(s)
	}
	if t.at.Travel == flow.Stored {
		t.stepsAtHead = s.Steps()
		if pause := UntilDue(t.at.Event); pause > 0 {
			return WaitFor(sidelog.NextPause(pause))
		}
		if run := flow.ContextIn(t.at.Event); run.Returning && run.Returns != "" {
			return t.returnFrom(s, nil)
		}
	}
	if (t.at.Travel == flow.Stored || t.in.trigger == s.UID) && t.isThrottled(s) {
		return Outcome{Verdict: StoreAway}
	}
	return t.r.eng.hooks.Kinds[s.Kind](Task{t}, s)
}

// afterStep returns the outcome of an attempt, unless its run was cancelled meanwhile.
func (t *task) afterStep(s *flow.Step, o Outcome) Outcome {
	if o.Verdict != Acted && t.r.eng.hooks.Cancellations.IsCancelled(s, t.at.Event) {
		return Outcome{Verdict: Cancelled} // the answer goes nowhere
	}
	return o
}

// callURL is the work of a step that has a subscriber.
func (t *task) callURL(s *flow.Step) Outcome {
	if t.at.Travel == flow.Stored {
		if o := t.beforeStep(s); o.Verdict != Undecided {
			return o
		}
	}
	if t.wantsTurn(s) {
		return waitFor(action{turnAt: s.Subscriber})
	}
	t.turn = false
	t.sender.local.Enters(t.at.Event.Payload)
	if s.Subscriber.PerKey.By != "" {
		var o Outcome
		if t.sender.permit, o = t.r.eng.hooks.Admit(Task{t}, s); o.Verdict != Undecided {
			return o
		}
		defer t.sender.endPermit()
	}
	if s.Can(flow.RunInPod) && t.sender.relay.early == nil {
		if res := t.runInPod(s); res.Outcome != NotRun {
			return t.backFromPod(s, &res)
		}
	}
	if t.at.Travel == flow.InPod {
		return Outcome{Verdict: MustBeStored} // there is no other pod with room
	}
	var link StepLink
	if s.AnswersWithin > 0 {
		var err error
		if link, err = t.r.eng.hooks.OfferLink(Task{t}, s); err != nil {
			t.r.eng.Warner.SayStoreAway(s.UID, "to open their links", err)
			return Outcome{Verdict: StoreAway}
		}
	}
	o, res := t.call(s, link)
	if s.Shadow != nil {
		t.r.eng.shadows.Offer(s, t.at.Event, &t.hops.hop, res, t.r.eng.Timeout(s))
	}
	if t.at.Travel == flow.Stored {
		t.chain.Started = t.chain.Started.Add(res.Waited) // until then no work was at risk
	}
	t.chain.Started = t.chain.Started.Add(res.Moved)
	switch {
	case link != nil && res.Err == nil && res.Status == http.StatusAccepted:
		o = link.Promised(res)
	case res.Discarded:
		t.r.eng.bodyDiscarded(s, t.at.Event)
	case res.Err == nil:
		t.sender.keep(res.Reply)
	case o.Verdict == Undecided && errors.Is(res.Err, errPaused):
		return EndAs(t.endPaused(s))
	}
	o.Unrepeatable = s.Unrepeatable
	return o
}

// beforeStep is Undecided if the first step of a chain is to be called now. Work is at risk from then on.
func (t *task) beforeStep(s *flow.Step) Outcome {
	o := t.at.BeforeAttempt(s)
	if o.Verdict == Undecided {
		t.in.keepAttempts(&t.at)
		t.chain.Started = time.Now()
	}
	return o
}

// UntilDue returns how long a delayed event (event.Event.DeliverAt) is still to wait, or 0. It waits before its step,
// in side logs of its own: it is no backlog, and nothing is wrong.
func UntilDue(e *event.Event) time.Duration {
	at := e.DeliverAt()
	if at.IsZero() {
		return 0
	}
	return max(0, time.Until(at))
}

// wantsTurn reports whether an event has to wait for its turn at the step.
func (t *task) wantsTurn(s *flow.Step) bool {
	_, paced := t.r.eng.Sender.(egress.Pacer)
	return paced && s.Subscriber.Rate > 0 && !t.turn
}

// call sends the event to the step. An answer to a Broker is for the Triggers that exist by then, so no
// table is held meanwhile, or a new Trigger would be ready only once the longest call is over.
func (t *task) call(s *flow.Step, link Link) (Outcome, *egress.Result) {
	if s.ReplyBroker == nil && s.DeadLetterBroker == nil {
		return t.sender.send(s, flow.ToStep, s.Subscriber, t.at.Event, link)
	}
	t.holders.Release()
	defer t.hold()
	return t.sender.send(s, flow.ToStep, s.Subscriber, t.at.Event, link)
}

// mayPassNow reports whether reply may be handed to the step n, which follows, without being stored. ran and risk are
// the chain's steps and work so far.
func (r *runner) mayPassNow(n *flow.Step, reply *event.Event, ran []string, risk time.Duration) bool {
	switch {
	case len(ran) >= flow.MaxSteps, slices.Contains(ran, n.UID), UntilDue(reply) > 0:
		return false
	case r.fetch.Err() != nil:
		return false // stopping: make it safe rather than go on
	case risk >= r.eng.CheckpointAfter():
		return false // too much work at risk
	case r.isForeign(n):
		return false
	}
	return !r.eng.Tight(reply) // else, if trouble came, the event could not be stored
}

// toReply hands the step's answer to where the subscription wants it. A nested flow returns once its own reply has the
// answer.
func (t *task) toReply(s *flow.Step) Outcome {
	if hasCaller(t.at.Event) && !IsNested(t.at.Event) && s.Last() { // a joined event that was a dead letter
		t.caller.answerCaller(s, t.at.Reply)
		t.setEvent(flow.WithoutCaller(t.at.Event))
		return Outcome{}
	}
	switch {
	case !wantsAnswer(t.at.Reply) || !s.Last():
		return t.reply(s, t.at.Reply)
	case !IsNested(t.at.Reply):
		return t.reply(s, flow.WithoutCaller(t.at.Reply))
	}
	o := t.reply(s, flow.ContextOf(t.at.Reply).OnlyRun().On(t.at.Reply))
	if o.action.do == end && o.action.ending != flow.GivenBack {
		return t.returnFrom(s, t.at.Reply)
	}
	return o
}

func (t *task) reply(s *flow.Step, answer *event.Event) Outcome {
	switch {
	case s.Reply == nil:
		return EndAs(flow.Completed) // no longer wanted
	case s.ReplyBroker != nil:
		return t.replyToBroker(s, answer)
	case s.ReplyChannel != nil && s.ReplyChannel.IsWorkflow(): // it may emit to the Broker that the event has come from
		return t.published(s.ReplyChannel, t.out.publish(s, flow.ToReply, s.ReplyChannel, answer, repliesLeftHeader(t.chain.RepliesLeft)...))
	case s.ReplyChannel != nil:
		return t.published(s.ReplyChannel, t.out.publish(s, flow.ToReply, s.ReplyChannel, answer))
	case s.Reply.Channel != "":
		return Outcome{Verdict: ChannelMissing}
	case s.Channel.Trigger != nil: // it goes to a Broker that has to be asked whether it may
		if t.r.eng.answersBroker(s, t.chain.RepliesLeft); t.chain.RepliesLeft <= 1 {
			return RefusedAt(s.Reply.Target.URL, 0, t.r.eng.cycles.refusal(s))
		}
		answer = answer.With(event.Attribute{Name: repliesAttribute, Value: strconv.Itoa(t.chain.RepliesLeft)})
	}
	o := t.at.BeforeAttempt(s)
	if o.Verdict == Undecided {
		o, _ = t.sender.send(s, flow.ToReply, &s.Reply.Target, answer, nil)
	}
	return o
}

// toSpill stores the event in the channel of the step that it was entering, with the attempts so
// far. That log's reader tries again.
func (t *task) toSpill(s *flow.Step) Outcome {
	var seen []backend.Header
	if !t.at.Tried.None() {
		seen = append(seen, t.r.eng.Signer.Header(t.at.Event, s.UID, &flow.Progress{Tried: t.at.Tried}))
	}
	seen = t.at.Steps.AppendTo(append(seen, repliesLeftHeader(t.chain.RepliesLeft)...))
	return t.published(s.Channel, t.out.publish(s, flow.ToSpill, s.Channel, t.at.Event, seen...))
}

// sender is the component of a task that makes its attempts over HTTP.
type sender struct {
	r     *runner
	at    *LegState
	chain *chainState
	hops  *reporter
	out   *writer

	replies budget.Replies
	relay   relay
	local   payload.Local
	permit  Permit    // of the attempt at hand; nil for nearly all
	intents []*Intent // of the attempts so far that may have reached their servers
}

func (snd *sender) endPermit() {
	if snd.permit != nil {
		snd.permit.End()
		snd.permit = nil
	}
}

// send makes one attempt over the wire. A failure that says nothing about the target is not counted. link may be nil.
func (snd *sender) send(s *flow.Step, leg flow.Leg, target *egress.Target, e *event.Event, link Link) (Outcome, *egress.Result) {
	eng := snd.r.eng
	timeout := eng.Timeout(s)
	dest := s.Address
	if leg != flow.ToStep {
		dest = target.Display()
	}
	h := snd.hops.call(s, leg, dest, e)
	var span Span
	if early := snd.relay.early; early != nil {
		h.Event, span = early.traced(e), early.span
	} else {
		span = eng.BeginHop(h)
	}
	snd.hops.begins(h, timeout, 0)
	defer snd.hops.ends()
	var intent *Intent
	if leg == flow.ToStep && s.Unrepeatable {
		intent = snd.newIntent(s, flow.RunOf(e).Key(s.IdentityFor(flow.WayOf(e))), snd.at.Tried.Attempts)
	}
	res, referred := snd.attempt(s, leg, target, h.Event, link, intent)
	if snd.permit != nil {
		snd.permit.Answered(&res, &s.Policy)
	}
	if res.Reply == nil || res.Err != nil {
		snd.relay.abort(&snd.out.stored)
	}
	if leg == flow.ToStep && s.Unrepeatable {
		res = withoutWaitForStore(res)
	}
	var o Outcome
	switch {
	case leg == flow.ToStep && succeededAnyway(s, res):
		o, res = unusableAnswer(res), egress.Result{Status: res.Status}
	case res.Err == nil && leg == flow.ToStep:
		o = AnsweredWith(res.Reply)
	case res.Err == nil:
		o = EndAs(delivered[leg])
	case snd.r.work.Err() != nil:
		o = EndAs(flow.GivenBack)
	case res.Again, errors.Is(res.Err, errPaused), snd.permit != nil && egress.FoundNoPlace(&res):
	case errors.Is(res.Err, ErrCopyFinished):
		o = EndAs(flow.Repeated)
	case errors.Is(res.Err, errCopyInFlight):
		o.Verdict = OthersAway
	case intent.Waits():
		eng.Warner.SayStoreAway(s.UID, IntentNeed, res.Err)
		o.Verdict = StoreAway
	case storeDown(res):
		eng.Warner.SayStoreAway(s.UID, "to read or store their data", res.Err)
		o.Verdict = StoreAway
	case res.Status == http.StatusConflict && !target.NoKey:
		o = snd.at.afterConflict(s, res, snd.othersMayBeAtWork())
		h.Pause, h.Final = o.Retry.Pause, o.Retry.Final
	default:
		o = snd.at.AfterAttempt(s, res)
		h.Pause, h.Final = o.Retry.Pause, o.Retry.Final
	}
	intent.End(&res, o.Verdict == StoreAway || o.Retry != nil && o.Retry.Tried.Attempts == snd.at.Tried.Attempts)
	res.Attempts = h.Attempt
	h.Took, h.Result, h.Reference = time.Since(h.Start), &res, referred
	if !errors.Is(res.Err, ErrCopyFinished) && !errors.Is(res.Err, errCopyInFlight) {
		eng.EndHop(h, span)
		snd.hops.noteSent(h)
	} else if span != nil { // the copy that has made the call reports it
		span.End(h)
	}
	snd.hops.spilled = flow.NoSpill
	return o, &res
}

// othersMayBeAtWork reports whether another process may have made the attempt that has just ended, a short time ago.
func (snd *sender) othersMayBeAtWork() bool {
	in, began := snd.out.in.view(), cmp.Or(snd.chain.Started, snd.hops.hop.Start)
	if snd.at.Tried.NotBefore.After(in.Origin().Due.Add(time.Millisecond)) {
		return false // this task has made the attempt before
	}
	return began.Sub(in.OthersUntil(began, snd.r.eng.hooks.LastDeathAfter)) < Patience
}

// attempt sends e, or a reference to its data.
func (snd *sender) attempt(s *flow.Step, leg flow.Leg, target *egress.Target, e *event.Event, link Link, intent *Intent) (res egress.Result, referred bool) {
	eng := snd.r.eng
	if snd.relay.early != nil {
		res = snd.relay.finish(&snd.replies, &snd.out.stored, &snd.hops.inFlight.called)
		return snd.takeReply(s, res, payload.Handed{Event: e, Owner: s.ReplyOwner()}), false
	}
	if target.Reference && eng.Claims.IsLarge(e) {
		var err error
		if e, err = snd.out.rehome(s.Channel, e); err != nil {
			return egress.Result{Err: fmt.Errorf("%w: %w", egress.ErrPayload, err)}, true
		}
	}
	req := egress.Request{Target: target, Event: e, PreferReply: leg == flow.ToStep, ReplyOwner: s.ReplyOwner()}
	req.IdempotencyKey = idempotencyKey(s, snd.at.Steps, leg, target, e)
	req.Once = s.Unrepeatable && leg != flow.ToDeadLetter
	if leg == flow.ToStep {
		req.ReplyMemory, req.Ticket = replyMemory(s, &snd.replies), snd.permit
		if s.UID == snd.r.uid {
			req.Queue = snd.r.queue
		}
		if !snd.chain.stepwise {
			l := snd.newRelay(s)
			req.Relay, req.ReplyMemory = l, replyMemory(s, l)
		}
	}
	ref, err := snd.complete(s, leg, &req)
	if err != nil {
		return egress.Result{Err: fmt.Errorf("%w: %w", egress.ErrPayload, err)}, target.Reference
	}
	res = intent.Guard(snd.r.work, &req, func() egress.Result { return snd.hops.send(snd.r.work, s, &req, link) })
	return snd.takeReply(s, res, payload.Handed{Event: e, Link: ref, Owner: req.ReplyOwner}), ref != ""
}

// send makes the request of the attempt that is under way: a step's, or a subsystem's. The Sender chooses the server.
func (rep *reporter) send(ctx context.Context, s *flow.Step, req *egress.Request, link Link) egress.Result {
	req.Namespace, req.Called = s.Namespace, &rep.inFlight.called
	if req.Target.NoKey {
		req.IdempotencyKey = ""
	}
	if link != nil {
		link.Attach(req)
	}
	res := rep.r.eng.Sender.Send(ctx, req, s.Policy.Format, rep.r.eng.Timeout(s))
	if link != nil {
		return link.Detach(res)
	}
	return res
}

// takeReply removes from an answer the references that were made for the attempt.
func (snd *sender) takeReply(s *flow.Step, res egress.Result, to payload.Handed) egress.Result {
	reply, err := snd.r.eng.Claims.Returned(snd.r.work, res.Reply, to)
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
func (snd *sender) complete(s *flow.Step, leg flow.Leg, req *egress.Request) (ref string, err error) {
	eng := snd.r.eng
	if req.Target.Reference && req.Event.Payload != nil {
		if req.Event, ref, req.Extra, err = eng.Claims.ByReference(snd.r.work, req.Event); err != nil {
			return "", err
		}
	}
	switch {
	case s.EntersBranchOverHTTP(leg):
		req.Extra, err = eng.Codec.AppendContextField(snd.r.work, req.Extra, s.Channel, req.Event)
	case leg == flow.ToStep:
		req.Event, err = eng.Claims.WithOriginLink(snd.r.work, s.Channel, req.Event)
	case leg == flow.ToReply && s.RepliesOverHTTP():
		req.Extra, err = eng.Codec.AppendContextField(snd.r.work, req.Extra, s.Channel, req.Event)
	case leg == flow.ToReply && (s.Part.Filter || s.Channel.Trigger != nil): // its branch, or its Broker, has an EventPolicy
		req.Extra, err = eng.Codec.AppendContextField(snd.r.work, req.Extra, s.Channel, flow.ContextOf(req.Event).OnlyRun().On(req.Event))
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
func replyMemory(s *flow.Step, m egress.ReplyMemory) egress.ReplyMemory {
	switch {
	case s.Shadow != nil:
		return nil // the shadow's answer is not in memory either, and the two are compared
	case s.ReplyChannel == nil, s.ReplyBroker != nil && s.ReplyChannel.ShortCircuit == flow.Always,
		s.Next != nil && s.CallNext && s.Next.Can(flow.TakeFromMemory):
		return m
	}
	return nil
}

// keep counts the memory of an answer, and remembers its payload.
func (snd *sender) keep(reply *event.Event) {
	if reply == nil || reply == snd.at.Event {
		return
	}
	snd.replies.Came(int64(len(reply.Data)))
	snd.out.stored.Answered(snd.at.Event.Payload, reply.Payload)
}

// Inherit returns the answer of s with the carried attributes and the Context of the event that s got.
func Inherit(s *flow.Step, got, reply *event.Event) *event.Event {
	if s.Channel.Carry != "" {
		reply = reply.Inherit(got, s.Channel.Carry)
	}
	return flow.PassContext(s, got, reply)
}
