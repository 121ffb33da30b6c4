package sidecar

import (
	"context"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// The sidecar can stream a step's large answer to the next step while the answer is still arriving. An answer that does not fit in memory
// is not saved on the way. If the next step then fails, there is no input to retry with. So the chain restarts from the last event that it
// has in full. In this example, ~~> is a streamed answer:
//
//	saved event --> step 1 ~~> step 2 ~~> step 3 fails
//	     '--------> step 1 --> file --> step 2 --> file --> step 3     second try, which saves each answer

// relay decides, for one call to a step, whether to stream the answer on to the next step. It implements egress.Relay.
type relay struct {
	*budget.Replies // accounts for the memory of the attempt's answer

	ctx  context.Context
	c    *chain // read only its immutable fields, because a streamed call runs in another goroutine
	from position
	risk time.Duration // processing time of the earlier steps; see chain.risk

	early *earlyAttempt // the attempt to which this step's answer is streamed; usually nil
}

// earlyAttempt is a call to a step that began while the previous step's answer was still arriving. It holds a slot at its step.
type earlyAttempt struct {
	relay // streams this attempt's answer to the next step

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
	if call.Format != egress.Binary || call.step.isDown(l.ctx, &c.s.dialer) || !call.step.try() {
		return
	}
	traced := to.traced()
	l.early = &earlyAttempt{stream: stream, relay: relay{Replies: &budget.Replies{Budget: l.Budget}, ctx: l.ctx, c: c, from: to, risk: risk}}
	stream.Forward(l.ctx, c.s.client, c.request(&l.early.relay, traced, call.extra), call.timeout)
}

// finish waits for the call that relay.Offer started while the previous step's answer was still arriving. If the call after it has started
// in the same way, that call becomes the new c.relay.early.
func (c *chain) finish() egress.Result {
	e := c.relay.early
	res := e.stream.Finish(nil)
	c.replies.Adopt(e.Replies)
	c.s.spool.drop(c.owner, e.stream.Rest())
	c.relay = relay{early: e.early}
	return res
}

// abort cancels all calls that were started early to receive a streamed answer. They do not count as attempts.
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

// marker is a chain's restart point: the last step whose complete input the sidecar still has.
type marker struct {
	position
	ran int // number of steps that had run before this position
}

// leaveEvent frees a step's input, from.event, once the step has replied.
//
// The exception is a reply that was streamed to the next step and not saved. If that next step fails, we can only recreate its input by
// running earlier steps again. So c.marker keeps the last input that we have in full, until a later reply is saved.
func (c *chain) leaveEvent(from position, reply *event.Event) {
	switch passed := egress.Passed(reply); {
	case passed && c.marker == nil:
		c.marker = &marker{from, len(c.outcome.Ran)}
		c.s.memory.Force(int64(len(from.event.Data))) // count the kept input's memory; c.replies counts only the last two events
		return
	case !passed && c.marker != nil:
		c.s.spool.drop(c.owner, c.dropMarker().event.Payload)
	}
	if p := from.event.Payload; reply == nil || reply.Payload != p {
		c.s.spool.drop(c.owner, p)
	}
}

func (c *chain) dropMarker() *marker {
	m := c.marker
	if c.marker = nil; m != nil {
		c.s.memory.Release(int64(len(m.event.Data)))
	}
	return m
}

// again handles a call that failed while its input was streamed from the previous step. It rewinds the chain to repeat the call, this time
// without streaming. If the input was not saved, it rewinds further, to the last step whose input we still have.
func (c *chain) again(from position) {
	c.position, c.stepwise = from, true
	if m := c.dropMarker(); m != nil {
		c.position, c.outcome.Ran = m.position, c.outcome.Ran[:m.ran]
		c.replies.Came(int64(len(c.event.Data)))
		c.s.counts.reruns.Add(1)
	}
}
