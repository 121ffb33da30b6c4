package sidecar

import (
	"context"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// As in a dispatcher, the next step may read a large answer while it comes (egress.Stream). An answer that is too large
// for memory is not kept then. So the chain keeps the last whole event, and goes back to it if the answer is needed
// after all:
//
//	whole event --> step 1 ~~> step 2 ~~> step 3 fails
//	     '--------> step 1 --> file --> step 2 --> file --> step 3     once more, keeping each event

// relay is the egress.Relay of one attempt.
type relay struct {
	*budget.Replies // of the attempt

	ctx  context.Context
	c    *chain // only for its fields that never change: an early attempt has a goroutine of its own
	from position
	risk time.Duration // the work of the steps before

	early *earlyAttempt // that reads the step's answer; nil for nearly all
}

// earlyAttempt is an attempt that has begun before its event was complete. It has a place at its step.
type earlyAttempt struct {
	relay // for its own answer

	stream *egress.Stream
}

// Offer implements egress.Relay.
func (l *relay) Offer(answer *event.Event, stream *egress.Stream, worked time.Duration) {
	c, to := l.c, l.from
	to.order = slices.Clone(to.order)
	c.advance(&to, answer)
	risk := l.risk + worked
	if to.at >= to.end || c.limits.Room > 0 || c.wantsEntered(&to) || c.needsCheckpoint(&to, risk) || c.s.draining.Load() {
		return
	}
	call := c.next(&to)
	if call.Format != egress.Binary || call.step.isAway(l.ctx, &c.s.dialer) || !call.step.try() {
		return
	}
	traced := to.traced()
	l.early = &earlyAttempt{stream: stream, relay: relay{Replies: &budget.Replies{Budget: l.Budget}, ctx: l.ctx, c: c, from: to, risk: risk}}
	stream.Forward(l.ctx, c.s.client, c.request(&l.early.relay, traced, call.extra), call.timeout)
}

// finish completes the early attempt, and returns its outcome. The attempt that reads its answer becomes c.relay.early.
func (c *chain) finish() egress.Result {
	e := c.relay.early
	res := e.stream.Finish(nil)
	c.replies.Adopt(e.Replies)
	c.s.spool.drop(c.owner, e.stream.Rest())
	c.relay = relay{early: e.early}
	return res
}

// abort ends the early attempts, if there are any. They do not count.
func (c *chain) abort() {
	for e := c.relay.early; e != nil; e = e.early {
		res := e.stream.Abort()
		c.next(&e.from).step.leave()
		e.Failed()
		c.s.spool.drop(c.owner, e.stream.Rest())
		if res.Reply != nil {
			c.s.spool.drop(c.owner, res.Reply.Payload)
		}
	}
	c.relay.early = nil
}

// mark is the last position whose event is whole, while the events after it are not kept.
type mark struct {
	position
	ran int // steps that had run before it
}

// leaveEvent lets go of the event that a step has answered with reply, unless the chain may have to go back to it.
// from is the position before the attempt.
func (c *chain) leaveEvent(from position, reply *event.Event) {
	switch passed := egress.Passed(reply); {
	case passed && c.mark == nil:
		c.mark = &mark{from, len(c.outcome.Ran)}
		c.s.memory.Force(int64(len(from.event.Data))) // c.replies counts the last two events alone
		return
	case !passed && c.mark != nil:
		c.s.spool.drop(c.owner, c.dropMark().event.Payload)
	}
	if p := from.event.Payload; reply == nil || reply.Payload != p {
		c.s.spool.drop(c.owner, p)
	}
}

func (c *chain) dropMark() *mark {
	m := c.mark
	if c.mark = nil; m != nil {
		c.s.memory.Release(int64(len(m.event.Data)))
	}
	return m
}

// again prepares the repeat of an attempt that does not count, or whose event was not kept. From here on each
// event is whole before its step gets it.
func (c *chain) again(from position) {
	c.position, c.stepwise = from, true
	if m := c.dropMark(); m != nil {
		c.position, c.outcome.Ran = m.position, c.outcome.Ran[:m.ran]
		c.replies.Came(int64(len(c.event.Data)))
		c.s.counts.reruns.Add(1)
	}
}
