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

// The attempt at the next step may begin early, while a large answer is still coming (egress.Stream). The task
// does not notice: it gets the answer when that is complete, and decides as ever where it goes.
//
//	attempt at step 1 ------------------------+--> route -> to step 2? --yes--> finish: the attempt at step 2
//	   '-- Offer --> early attempt at step 2 ...............     '------no---> abort: step 2 never has a whole event
//
// An answer that is too large for memory is not kept. If it is needed after all, for another attempt or a dead
// letter, the chain runs once more from its record, and keeps each event: see InputNotKept in route.go.
//
// Before a step that cannot read early, such an answer waits in the spool, and is treated like an answer in memory.

// relay is the egress.Relay of one attempt. It has a copy of the task's state, as an early attempt runs in a goroutine
// of its own, and may be offered an answer there.
type relay struct {
	*budget.Replies // of the attempt

	r           *runner
	local       *payload.Local
	step        *flow.Step
	event       *event.Event // entering the step
	ran         []string     // as in chainState, before the step
	repliesLeft int
	risk        time.Duration // the work of the steps before

	early *earlyAttempt // that reads the step's answer; nil for nearly all
}

// earlyAttempt is an attempt that has begun before its event was complete.
type earlyAttempt struct {
	relay // for its own answer

	stream *egress.Stream
	hop    flow.Hop
	span   Span
}

// Offer implements egress.Relay.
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
		return // the ordinary attempt fails in the same way, and waits for the store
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
		ReplyOwner:     n.ReplyOwner(), ReplyMemory: replyMemory(n, &e.relay), Relay: &e.relay,
	}, eng.Timeout(n))
}

// Spool implements egress.Spooler. An answer that is to be stored anyway goes straight to the store.
func (l *relay) Spool(ctx context.Context, answer *event.Event, in event.Incoming, worked time.Duration) (event.Payload, error) {
	answer = Inherit(l.step, l.event, new(*answer))
	n := l.nextStep(answer)
	if l.r.eng.Claims == nil || n == nil || !n.Can(flow.TakeFromMemory) || !n.Can(flow.AnswerEarly) ||
		!l.r.mayPassNow(n, answer, append(slices.Clone(l.ran), l.step.UID), l.risk+worked) {
		return nil, nil
	}
	return l.local.Keep(ctx, l.r.eng.Claims, in)
}

// newRelay returns the relay for the answer of s, in the attempt that is about to be made.
func (snd *sender) newRelay(s *flow.Step) *relay {
	snd.relay = relay{
		Replies: &snd.replies, r: snd.r, local: &snd.local, step: s, event: snd.at.Event,
		ran: snd.chain.Ran, repliesLeft: snd.chain.RepliesLeft, risk: snd.hops.hop.Start.Sub(snd.chain.Started),
	}
	return &snd.relay
}

// nextStep returns the step that handOn will hand the answer to, or nil if there is none or the answer is needed whole.
func (l *relay) nextStep(answer *event.Event) *flow.Step {
	s := l.step
	if !s.Can(flow.AnswerEarly) || s.Last() && wantsAnswer(answer) || payload.Refers(answer) {
		return nil
	}
	if s.ReplyBroker != nil && l.repliesLeft > 1 {
		return successor(s, s.ReplyBroker.Wanted(answer))
	}
	return successor(s, nil)
}

// mayRunInPod reports whether a pod may run s with the steps after it, which gains more than an early attempt.
func (eng *Engine) mayRunInPod(s *flow.Step) bool {
	if eng.Pods == nil || !s.Can(flow.RunInPod) {
		return false
	}
	planner, ok := eng.Pods.(PodPlanner)
	return !ok || planner.Holds(s.Chain, eng.AttemptTimeout)
}

// began reports whether s reads the answer already. That it may was decided when the answer began to come.
func (l *relay) began(s *flow.Step) bool { return l.early != nil && l.early.step.UID == s.UID }

// leadsTo reports whether there is an early attempt, and it is the leg that the task stands at. The table may have
// changed since it began.
func (l *relay) leadsTo(s *flow.Step, at *LegState) bool {
	if !l.began(s) || at.Leg != flow.ToStep || !s.Can(flow.ReadEarly) || *s.Subscriber != *l.early.step.Subscriber {
		return false
	}
	way := flow.WayOf(at.Event)
	return s.Unedited(at.Steps, way) && s.IdentityFor(way) == l.early.step.IdentityFor(way)
}

// needsPassedData reports whether the leg needs data that was not kept.
func (at *LegState) needsPassedData() bool {
	return notKept(at.Reply) || at.Leg != flow.ToReply && notKept(at.Event)
}

func notKept(e *event.Event) bool { return egress.Passed(e) || payload.Unreadable(e) }

// traced returns the complete event e with the trace context that the step has got.
func (a *earlyAttempt) traced(e *event.Event) *event.Event {
	traced := *e
	traced.Transport = a.hop.Event.Transport
	return &traced
}

// finish completes the early attempt, and returns its outcome. The attempt that reads its answer becomes l.early.
func (l *relay) finish(replies *budget.Replies, stored *payload.Tracker, called *atomic.Int64) egress.Result {
	e := l.early
	res := e.stream.Finish(called)
	replies.Adopt(e.Replies)
	stored.Answered(nil, e.stream.Rest())
	*l = relay{early: e.early}
	return res
}

// abort ends the early attempts, if there are any. They do not count, and no Observer hears of them.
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
