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
	"github.com/sidestep-dev/sidestep/internal/trap"
)

// toStep makes one attempt to deliver the event to step s.
func (t *task) toStep(s *flow.Step) Outcome {
	if s.StoppedHere() {
		return t.atPausedStep(s)
	}
	if t.at.Travel == flow.Stored {
		t.stepsAtHead = s.Steps()
		if pause := UntilDue(t.at.Event); pause > 0 {
			return WaitFor(sidelog.NextPause(t.r.eng.hooks.Waker.Delayed(s, t.at.Event, pause)))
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

// afterStep returns o, or Cancelled if the run was cancelled during the attempt.
func (t *task) afterStep(s *flow.Step, o Outcome) Outcome {
	if o.Verdict != Acted && t.r.eng.hooks.Cancellations.IsCancelled(s, t.at.Event) {
		return Outcome{Verdict: Cancelled} // discard the answer
	}
	return o
}

// callURL implements the step kind flow.CallsURL: it sends the event to the step's subscriber.
func (t *task) callURL(s *flow.Step) Outcome {
	if t.at.Travel == flow.Stored {
		if o := t.beforeStep(s); o.Verdict != Undecided {
			return o
		}
	}
	if t.sender.queue = nil; s.UID == t.r.uid {
		t.sender.queue = t.r.eng.queued.of(t.r) // take it first: an edit then either shows in the next line, or cancels the context
		if now := t.r.eng.Tables.Current(); now != t.view && isEdited(s, now.Step(s.UID)) {
			return t.withNewTable()
		}
	}
	if t.wantsTurn(s) {
		return waitFor(action{turnAt: s.Subscriber})
	}
	if t.turn = false; s.Subscriber.PerPodIgnored {
		t.r.eng.logTrap(s, trap.PerPodIgnored, t.at.Event)
	}
	t.sender.local.Enters(t.at.Event.Payload)
	if s.Subscriber.PerKey.By != "" {
		var o Outcome
		if t.sender.permit, o = t.r.eng.hooks.Admit(Task{t}, s); o.Verdict != Undecided {
			return o
		}
		defer t.sender.endPermit()
	}
	if t.sender.beginVisit(s, flow.ToStep) {
		defer t.sender.endVisit()
	}
	if s.Can(flow.RunInPod) && t.sender.relay.early == nil {
		defer t.sender.endOffer()
		if res := t.runInPod(s); res.Outcome != flow.NotRun {
			return t.backFromPod(s, &res)
		}
	}
	if t.at.Travel == flow.ShortCircuited && t.queue.lockAt(s) != nil && !t.queue.leads() {
		return Outcome{Verdict: MustBeStored}
	}
	if t.at.Travel == flow.InPod {
		return Outcome{Verdict: MustBeStored} // a pod returned the event and no other pod can take it, so queue it in the step's log
	}
	var link StepLink
	if s.AnswersWithin > 0 {
		var o Outcome
		if link, o = t.r.eng.hooks.OfferLink(Task{t}, s); o.Verdict != Undecided {
			return o
		}
	}
	o, res := t.call(s, link)
	if o.Verdict == Undecided && errors.Is(res.Err, errEdited) {
		return t.withNewTable()
	}
	if s.Shadow != nil {
		t.r.eng.shadows.Offer(s, t.at.Event, &t.hops.hop, res, t.r.eng.Timeout(s))
	}
	if t.at.Travel == flow.Stored {
		t.chain.Started = t.chain.Started.Add(res.Waited) // queueing time does not count towards CheckpointAfter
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

// beforeStep checks whether the first step for a stored event may be called now. If so, it returns Undecided, and starts the clock for
// Tuning.CheckpointAfter, which limits how long the event goes from step to step without being stored again.
func (t *task) beforeStep(s *flow.Step) Outcome {
	o := t.at.BeforeAttempt(s)
	if o.Verdict == Undecided {
		t.in.keepAttempts(&t.at)
		t.chain.Started = time.Now()
	}
	return o
}

// UntilDue returns the time left until a delayed event is due (see event.Event.DeliverAt), or 0. Delayed events wait in separate
// side logs, and count neither as backlog nor as failures.
func UntilDue(e *event.Event) time.Duration {
	at := e.DeliverAt()
	if at.IsZero() {
		return 0
	}
	return max(0, time.Until(at))
}

// wantsTurn reports whether the event must first wait for the step's rate limiter, or for the step to have a pod.
func (t *task) wantsTurn(s *flow.Step) bool {
	_, paced := t.r.eng.Sender.(egress.Pacer)
	return paced && (s.Subscriber.Rate > 0 || s.Subscriber.MaxInFlightPerPod > 0) && !t.turn
}

// call sends the event to the step. If the step's replies or dead letters go to a Broker, the task releases its routing table during the
// request. Otherwise a slow request would delay new Triggers, which become ready only when no task holds an older table.
func (t *task) call(s *flow.Step, link Link) (Outcome, *egress.Result) {
	if s.ReplyBroker == nil && s.DeadLetterBroker == nil {
		return t.sender.send(s, flow.ToStep, s.Subscriber, t.at.Event, link)
	}
	t.holders.Release()
	defer t.hold()
	return t.sender.send(s, flow.ToStep, s.Subscriber, t.at.Event, link)
}

// mayPassNow reports whether the given reply may go straight to the next step n without being stored. "ran" lists the steps that
// the chain has run so far, and "risk" is how long they took: the work that a crash would repeat.
func (r *runner) mayPassNow(n *flow.Step, reply *event.Event, ran []string, risk time.Duration) bool {
	switch {
	case len(ran) >= flow.MaxSteps, slices.Contains(ran, n.UID), UntilDue(reply) > 0:
		return false
	case r.fetch.Err() != nil:
		return false // shutting down: store the event instead of continuing
	case risk >= r.eng.CheckpointAfter():
		return false // store the event now, or a crash would repeat too much work
	case r.isForeign(n):
		return false
	}
	// Store an event that is near the record size limit now. If step n failed, the event might not fit together with the error details.
	return !r.eng.Tight(reply)
}

// toReply forwards the step's answer to its reply destination. At the end of a nested flow, it then returns to the outer flow.
func (t *task) toReply(s *flow.Step) Outcome {
	if hasCaller(t.at.Event) && !IsNested(t.at.Event) && s.Last() { // answer the caller if that has not happened yet, e.g. after a joined event was redriven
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
		return EndAs(flow.Completed) // the subscription no longer has a reply destination
	case s.ReplyBroker != nil:
		return t.replyToBroker(s, answer)
	case s.ReplyChannel != nil && s.ReplyChannel.IsWorkflow(): // keep counting replies, because the workflow may loop back to the same Broker
		return t.published(s.ReplyChannel, t.out.publish(s, flow.ToReply, s.ReplyChannel, answer, repliesLeftHeader(t.chain.RepliesLeft)...))
	case s.ReplyChannel != nil:
		return t.published(s.ReplyChannel, t.out.publish(s, flow.ToReply, s.ReplyChannel, answer))
	case s.Reply.Channel != "":
		return Outcome{Verdict: ChannelMissing}
	case s.Channel.Trigger != nil: // the answer returns to the Broker over HTTP, so that the Broker can authorize it
		if t.r.eng.answersBroker(s, t.chain.RepliesLeft); t.chain.RepliesLeft <= 1 {
			return RefusedAt(s.Reply.Target.URL, 0, t.r.eng.cycles.refusal(s))
		}
		answer = answer.With(event.Attribute{Name: repliesAttribute, Value: strconv.Itoa(t.chain.RepliesLeft)})
	}
	o := t.at.BeforeAttempt(s)
	if o.Verdict == Undecided {
		if t.sender.beginVisit(s, flow.ToReply) {
			defer t.sender.endVisit()
		}
		o, _ = t.sender.send(s, flow.ToReply, &s.Reply.Target, answer, nil)
	}
	return o
}

// toSpill stops passing the event from step to step in memory. It stores the event, with its attempts so far, in the log of step s. The
// reader of that log continues the delivery.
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
	offered *earlyAttempt // a trace span that was opened to run the step in a pod, if no pod took the event
	local   payload.Local
	permit  Permit    // permission for the current attempt under the step's per-key limit; usually nil
	visit   Visit     // lets the Waker track the current attempt; nil unless a step of the flow can scale to zero
	intents []*Intent // one for each attempt at an unrepeatable call that may have reached its server

	queue      context.Context // ends a request's wait for the step's limit; nil unless the step is the runner's own
	noIntentIn uint64          // the epoch of the table with which checkCutOffCall has found nothing

	noReplyIntent bool // checkCutOffReply has found nothing
}

func (snd *sender) beginVisit(s *flow.Step, leg flow.Leg) bool {
	snd.visit = snd.r.eng.hooks.Waker.Calls(s, leg, snd.at.Event, snd.at.Tried.Attempts > 0, &snd.hops.inFlight.called)
	return snd.visit != nil
}

func (snd *sender) endVisit() {
	snd.visit.End()
	snd.visit = nil
}

func (snd *sender) endPermit() {
	if snd.permit != nil {
		snd.permit.End()
		snd.permit = nil
	}
}

// send makes one HTTP attempt. Failures that are not the target's fault do not count against the retry limit. link may be nil.
func (snd *sender) send(s *flow.Step, leg flow.Leg, target *egress.Target, e *event.Event, link Link) (Outcome, *egress.Result) {
	eng := snd.r.eng
	timeout := eng.Timeout(s)
	dest := s.Address
	if leg != flow.ToStep {
		dest = target.Display()
	}
	h := snd.hops.call(s, leg, dest, e)
	var span Span
	if early := cmp.Or(snd.relay.early, snd.offered); early != nil {
		h.Event, span, snd.offered = early.traced(e), early.span, nil
	} else {
		span = eng.BeginHop(h)
	}
	snd.hops.begins(h, timeout, 0)
	defer snd.hops.ends()
	eng.trapsOfCall(s, e)
	var intent *Intent
	if leg == flow.ToStep && s.Unrepeatable {
		intent = snd.newIntent(s, flow.RunOf(e).Key(s.IdentityFor(flow.WayOf(e))), snd.at.Tried.Attempts)
	} else if isUnrepeatable(s, leg) {
		intent = snd.newSinkIntent(s, idempotencyKey(s, snd.at.Steps, leg, new(egress.Target), e))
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
	case res.Err == nil, leg != flow.ToStep && errors.Is(res.Err, ErrCopyFinished):
		o = EndAs(delivered[leg])
	case snd.r.work.Err() != nil:
		o = EndAs(flow.GivenBack)
	case res.Again, errors.Is(res.Err, errPaused), errors.Is(res.Err, errEdited), errors.Is(res.Err, errCancelledInQueue),
		snd.permit != nil && egress.FoundNoPlace(&res):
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
	case res.Status == http.StatusConflict && !target.NoKey && !snd.at.overridesRetry(s):
		o = snd.at.afterConflict(s, res, snd.othersMayBeAtWork())
		h.Pause, h.Final = o.Retry.Pause, o.Retry.Final
	default:
		o = snd.at.AfterAttempt(s, res)
		h.Pause, h.Final = o.Retry.Pause, o.Retry.Final
	}
	intent.End(&res, o.Verdict == StoreAway || egress.FoundNoPlace(&res) || o.Retry != nil && o.Retry.Tried.Attempts == snd.at.Tried.Attempts)
	res.Attempts = h.Attempt
	h.Took, h.Result, h.Reference = time.Since(h.Start), &res, referred
	if !errors.Is(res.Err, ErrCopyFinished) && !errors.Is(res.Err, errCopyInFlight) {
		if snd.visit != nil {
			h.ColdStart = snd.visit.Called(h, h.Took, &res)
		}
		eng.EndHop(h, span)
		snd.hops.noteSent(h)
	} else if span != nil { // only end the span: a duplicate of this event makes the call, and reports it to the Observer
		span.End(h)
	}
	snd.hops.spilled = flow.NoSpill
	return o, &res
}

// othersMayBeAtWork reports whether another process may recently have sent the same request, which the target may still be handling.
func (snd *sender) othersMayBeAtWork() bool {
	in, began := snd.out.in.view(), cmp.Or(snd.chain.Started, snd.hops.hop.Start)
	if snd.at.Tried.NotBefore.After(in.Origin().Due.Add(time.Millisecond)) {
		return false // this task made the previous attempt itself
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
	req.Once = s.Unrepeatable && leg != flow.ToDeadLetter || isUnrepeatable(s, leg)
	if leg == flow.ToStep {
		req.ReplyMemory, req.Ticket = replyMemory(s, &snd.replies), snd.permit
		req.BeforeSend, req.Queue = eng.unlessCancelled(s, snd.at.Event), snd.queue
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

// errCancelledInQueue means that a run ended while its request was queued. It wraps context.Canceled, so observers count no failure.
var errCancelledInQueue = fmt.Errorf("not sent, as its run has ended: %w", context.Canceled)

// unlessCancelled returns a BeforeSend hook that aborts a queued request if e's run has been cancelled meanwhile. Any step's request may be
// queued, because the Sender limits concurrency even for hosts with no configured limit.
func (eng *Engine) unlessCancelled(s *flow.Step, e *event.Event) func(context.Context) error {
	return func(context.Context) error {
		if eng.hooks.Cancellations.IsCancelled(s, e) {
			return errCancelledInQueue
		}
		return nil
	}
}

// send passes the current attempt's request to the Sender, which picks the server. link is an optional callback URL to include.
func (rep *reporter) send(ctx context.Context, s *flow.Step, req *egress.Request, link Link) egress.Result {
	req.Namespace, req.Called, req.Pod = s.Namespace, &rep.inFlight.called, &rep.inFlight.pod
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

// takeReply cleans the answer of any payload URLs that we gave the step for this attempt and that the step echoed back.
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

// complete adds the URLs and headers that each attempt needs to req. If the target gets a download URL in place of the event's data,
// complete returns that URL.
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
	// This reply would normally be stored straight in the next channel, but an EventPolicy forces it through HTTP. Send the run's identity
	// along, so that the receiver continues the run and does not start a new one.
	case leg == flow.ToReply && (s.Part.Filter || s.Channel.Trigger != nil):
		req.Extra, err = eng.Codec.AppendContextField(snd.r.work, req.Extra, s.Channel, flow.ContextOf(req.Event).OnlyRun().On(req.Event))
	}
	return ref, err
}

// A large answer is normally written to the payload store. If the next step receives it immediately and the budget allows, the
// answer stays in memory instead, and is stored only when a record has to refer to it.
//
//	step 1 --16 MiB--> memory --16 MiB--> step 2 answers
//	                      '-- step 2 fails --> write the data to the payload store, and store a record that refers to it
//
// A crash loses nothing, because the chain's original record is not acked until the chain ends. See relay.go for streaming.

// replyMemory returns m if a large answer of s may stay in memory, or nil if the answer must go to the payload store.
func replyMemory(s *flow.Step, m egress.ReplyMemory) egress.ReplyMemory {
	switch {
	case s.Shadow != nil:
		return nil // store the answer, because it is compared with the shadow's answer, which is stored too
	case s.ReplyChannel == nil, s.ReplyBroker != nil && s.ReplyChannel.ShortCircuit == flow.Always,
		s.Next != nil && s.CallNext && s.Next.Can(flow.TakeFromMemory):
		return m
	}
	return nil
}

// keep charges an answer to the memory budget, and tracks its payload for later deletion.
func (snd *sender) keep(reply *event.Event) {
	if reply == nil || reply == snd.at.Event {
		return
	}
	snd.replies.Came(int64(len(reply.Data)))
	snd.out.stored.Answered(snd.at.Event.Payload, reply.Payload)
}

// Inherit returns a step's reply with the input event's Context, and with its attributes that Channel.Carried names.
func Inherit(s *flow.Step, got, reply *event.Event) *event.Event {
	if names := s.Channel.Carried(); names != "" {
		reply = reply.Inherit(got, names)
	}
	return flow.PassContext(s, got, reply)
}
