package engine

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// A large answer can be streamed to the next step while it is still arriving (egress.Stream). We call that an "early attempt". Once the
// answer is complete, the task routes it as usual. If it does go to that step, the task uses the early attempt, and otherwise aborts it.
//
//	call step 1 --> its answer is complete --> does it go to step 2? --+-- yes --> use the early attempt's result (finish)
//	   '--> meanwhile, stream the answer to step 2 (Offer)             '-- no ---> abort, so that step 2 never gets a whole event
//
// If a streamed answer is too large for memory, we keep no copy. But the next step may fail, and we then need that answer for a retry or a
// dead letter. To get it back, the task starts over from its stored record, and this time keeps every answer (see InputNotKept).
//
// If the next step cannot accept a stream, the answer is buffered on disk and then treated like an answer in memory.

// relay streams one attempt's answer to the next step, and implements egress.Relay. It holds a copy of the task's state, because Offer may
// be called from another goroutine.
type relay struct {
	*budget.Replies // accounts for the memory of the attempt's answer

	r           *runner
	local       *payload.Local
	step        *flow.Step
	event       *event.Event // the step's input
	ran         []string     // UIDs of the steps that the task ran before this one
	repliesLeft int
	risk        time.Duration // the time spent in the chain's earlier steps

	early *earlyAttempt // the attempt to which this step's answer is being streamed; usually nil
}

// earlyAttempt is a call to a step that starts while the previous step's answer is still arriving, and streams that answer as its body.
type earlyAttempt struct {
	relay // streams this attempt's own answer onward

	stream *egress.Stream
	hop    flow.Hop
	span   Span
}

// Offer implements egress.Relay. If the next step allows it, Offer starts streaming the answer there while it is still arriving.
func (l *relay) Offer(answer *event.Event, stream *egress.Stream, worked time.Duration) {
	eng := l.r.eng
	answer = Inherit(l.step, l.event, payload.WithoutOriginLink(l.step.Channel, answer))
	n := l.nextStep(answer)
	if n == nil || !n.Can(flow.ReadEarly) || IsNested(answer) {
		return
	}
	next := relay{
		Replies: &budget.Replies{Budget: l.Budget}, r: l.r, local: l.local, step: n, event: answer,
		ran: append(slices.Clone(l.ran), l.step.UID), repliesLeft: l.repliesLeft, risk: l.risk + worked,
	}
	if !l.r.mayPassNow(n, answer, next.ran, next.risk) || eng.mayRunInPod(n) {
		return
	}
	if l.step.ReplyBroker != nil {
		next.repliesLeft--
	}
	sent, err := eng.Claims.WithOriginLink(l.r.work, n.Channel, answer)
	if err != nil {
		return // fall back to a normal attempt, which gets the same error and waits for the store
	}
	e := &earlyAttempt{relay: next, stream: stream, hop: flow.Hop{
		Leg: flow.ToStep, Travel: flow.ShortCircuited, Channel: n.Channel, Subscription: n.Subscription, Event: sent,
		Start: time.Now(), Dest: n.Address, Attempt: 1,
	}}
	e.span = eng.BeginHop(&e.hop)
	l.early = e
	stream.Forward(l.r.work, eng.Sender, &egress.Request{
		Target: n.Subscriber, Event: e.hop.Event, Namespace: n.Namespace, PreferReply: true,
		IdempotencyKey: idempotencyKey(n, "", flow.ToStep, n.Subscriber, answer),
		ReplyOwner:     n.ReplyOwner(), ReplyMemory: replyMemory(n, &e.relay), Relay: &e.relay, BeforeSend: eng.unlessCancelled(n, answer),
	}, eng.Timeout(n))
}

// Spool implements egress.Spooler. It buffers the answer on local disk for the next step, or returns nil if the answer must be stored.
func (l *relay) Spool(ctx context.Context, answer *event.Event, in event.Incoming, worked time.Duration) (event.Payload, error) {
	answer = Inherit(l.step, l.event, new(*answer))
	n := l.nextStep(answer)
	if l.r.eng.Claims == nil || n == nil || !n.Can(flow.TakeFromMemory) || !n.Can(flow.AnswerEarly) ||
		!l.r.mayPassNow(n, answer, append(slices.Clone(l.ran), l.step.UID), l.risk+worked) {
		return nil, nil
	}
	return l.local.Keep(ctx, l.r.eng.Claims, in)
}

// newRelay is called before an attempt at s. The returned relay can stream that attempt's answer to the next step.
func (snd *sender) newRelay(s *flow.Step) *relay {
	snd.relay = relay{
		Replies: &snd.replies, r: snd.r, local: &snd.local, step: s, event: snd.at.Event,
		ran: snd.chain.Ran, repliesLeft: snd.chain.RepliesLeft, risk: snd.hops.hop.Start.Sub(snd.chain.Started),
	}
	return &snd.relay
}

// nextStep predicts the step to which the answer can be streamed while it is still arriving. It returns nil if the answer must first be
// stored, or be received in full. The final choice is made by handOn.
func (l *relay) nextStep(answer *event.Event) *flow.Step {
	s := l.step
	if !s.Can(flow.AnswerEarly) || s.Last() && wantsAnswer(answer) || payload.Refers(answer) {
		return nil
	}
	if s.Next != nil && s.Next.Channel.Ordered {
		return nil // only the task can take the key at the next step
	}
	if s.ReplyBroker != nil && l.repliesLeft > 1 {
		return successor(s, s.ReplyBroker.Wanted(answer))
	}
	return successor(s, nil)
}

// mayRunInPod reports whether one pod may run s and the steps after it. That saves more time than streaming answers from step to step.
func (eng *Engine) mayRunInPod(s *flow.Step) bool {
	if eng.Pods == nil || !s.Can(flow.RunInPod) {
		return false
	}
	planner, ok := eng.Pods.(flow.PodPlanner)
	return !ok || planner.Holds(s.Chain, eng.AttemptTimeout)
}

// began reports whether the previous step's answer is already being streamed to s. If so, the answer need not be stored before s gets it:
// we checked that before starting the stream.
func (l *relay) began(s *flow.Step) bool { return l.early != nil && l.early.step.UID == s.UID }

// leadsTo reports whether a streaming call to s is already under way, so that the task can use it rather than make a new call. It returns
// false if the step's address or flow has changed since streaming began.
func (l *relay) leadsTo(s *flow.Step, at *LegState) bool {
	if !l.began(s) || at.Leg != flow.ToStep || !s.Can(flow.ReadEarly) || *s.Subscriber != *l.early.step.Subscriber {
		return false
	}
	way := flow.WayOf(at.Event)
	return s.Unedited(at.Steps, way) && s.IdentityFor(way) == l.early.step.IdentityFor(way)
}

// needsPassedData reports whether the task needs event data that is gone, because it was streamed to a step and no copy was kept.
func (at *LegState) needsPassedData() bool {
	return notKept(at.Reply) || at.Leg != flow.ToReply && notKept(at.Event)
}

func notKept(e *event.Event) bool { return egress.Passed(e) || payload.Unreadable(e) }

// traced returns a copy of e with this attempt's trace context.
func (a *earlyAttempt) traced(e *event.Event) *event.Event {
	traced := *e
	traced.Transport = a.hop.Event.Transport
	return &traced
}

// finish waits for the step that is receiving the streamed answer, and returns that step's result. That step may be streaming to a further
// step in turn, so l.early advances to the next call in the chain.
func (l *relay) finish(replies *budget.Replies, stored *payload.Tracker, called *atomic.Int64) egress.Result {
	e := l.early
	res := e.stream.Finish(called)
	replies.Adopt(e.Replies)
	stored.Answered(nil, e.stream.Rest())
	*l = relay{early: e.early}
	return res
}

// abort cancels the calls that are streaming an answer to later steps. They are neither counted nor reported to the Observer.
func (l *relay) abort(stored *payload.Tracker) {
	for e := l.early; e != nil; e = e.early {
		res := e.stream.Abort()
		e.Failed()
		stored.Answered(nil, e.stream.Rest())
		if res.Reply != nil {
			stored.Answered(nil, res.Reply.Payload)
		}
		if e.span != nil {
			e.hop.Took, e.hop.Result = time.Since(e.hop.Start), &egress.Result{Err: res.Err}
			e.span.End(&e.hop)
		}
	}
	l.early = nil
}
