package sidecar

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/filter/plain"
	"github.com/sidestep-dev/sidestep/colocate/wire"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// chain is the chain of one request. Only the goroutine that serves the request uses it.
type chain struct {
	s      *Sidecar
	slip   *slip
	limits wire.Limits
	keys   wire.Keys
	owner  string // of its files; "" if there is no folder for them
	began  time.Time

	position
	placed  bool // there is a place for the event at its step
	waited  time.Duration
	reading time.Duration // until all data had come, if there is much

	entered []byte // the event that entered the last step, if the slip wants it
	charged int64  // bytes of memory charged, without the replies'
	replies budget.Replies

	relay    relay
	mark     *mark // nil while event is whole
	stepwise bool  // no step reads an answer while it comes

	outcome wire.Outcome
	ran     [4]wire.Timing // outcome.Ran's first backing array
	chosen  [4]uint8       // order's first backing array
}

// position is how far a chain has come.
type position struct {
	at, end int // among the steps that run: the index that event enters, and the first index not to run
	// event enters the step at; at the end it is the final one. It is kept until the step has answered completely.
	event *event.Event
	first bool    // event is still the request's event
	order []uint8 // the steps so far, by their index in the slip, if the answers choose them
	scope string  // of the event's run; "" if an older dispatcher has sent it

	tracing bool
	trace   event.Trace // of the last hop, if tracing
}

// next returns the step that the event enters.
func (c *chain) next(p *position) *call { return &c.slip.calls[c.index(p)] }

// index returns the place in the slip of the step that the event enters.
func (c *chain) index(p *position) int {
	if c.slip.Choose {
		return int(p.order[p.at])
	}
	return p.at
}

// advance goes on with a step's answer: an event for the next step, or nothing, which ends the chain.
func (c *chain) advance(p *position, reply *event.Event) {
	if reply != nil && c.limits.Carry != "" {
		reply = reply.Inherit(p.event, c.limits.Carry)
	}
	p.scope = c.keys.Step(c.index(p)).After(p.scope)
	p.at++
	p.first, p.event = false, reply
	switch {
	case reply == nil:
		p.at = p.end
	case c.slip.Choose && p.at < p.end:
		c.follow(p)
	}
}

// follow finds the step that wants the previous step's answer, or ends the chain.
func (c *chain) follow(p *position) {
	for i := range c.slip.calls {
		if plain.All(c.slip.calls[i].If, p.event) && !slices.Contains(p.order, uint8(i)) {
			p.order = append(p.order, uint8(i))
			return
		}
	}
	p.end = p.at
}

// errLost ends a chain without an outcome. The dispatcher then assumes that the pod has died,
// and runs the chain again.
var errLost = errors.New("the event was lost in the pod")

// run calls the steps in order until the chain has ended or has to be given back. An error
// means that there is nothing to answer with.
func (c *chain) run(ctx context.Context) error {
	defer c.abort()
	for c.at < c.end {
		call, from := c.next(&c.position), c.position
		if reason := c.mayCall(ctx, call); reason != 0 {
			c.spill(reason)
			return ctx.Err()
		}
		res, t := c.call(ctx, call)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		switch {
		case res.Again:
			c.again(from)
			continue
		case errors.Is(res.Err, event.ErrPayloadGone):
			return errors.Join(errLost, res.Err)
		case res.Err != nil:
			c.failed(ctx, call.step, res, t)
			return nil
		}
		c.leaveEvent(from, res.Reply)
		c.outcome.Ran, c.outcome.Discarded = append(c.outcome.Ran, t), res.Discarded
		if c.advance(&c.position, res.Reply); res.Reply != nil {
			c.replies.Came(int64(len(res.Reply.Data)))
		}
	}
	c.outcome.Order = c.order
	c.outcome.Kind = wire.Completed
	c.outcome.Event = c.event != nil
	if c.event == nil {
		c.entered = nil
	}
	c.outcome.Entering = len(c.entered)
	return nil
}

// mayCall checks everything that can keep the event from entering the step, and takes a place
// there. It returns 0 if the step may be called.
func (c *chain) mayCall(ctx context.Context, call *call) wire.Reason {
	if c.relay.early != nil {
		return 0 // decided when the answer began to come
	}
	wait := c.s.MaxWait
	switch {
	case len(c.outcome.Ran) == 0 && c.limits.Wait > 0:
		wait = min(wait, c.limits.Wait)
	case c.limits.SpillAfter >= 0:
		wait = min(wait, c.limits.SpillAfter)
	}
	if len(c.outcome.Ran) > 0 {
		switch {
		case c.limits.Room > 0 && event.RecordSize(c.event) > c.limits.Room:
			return wire.TooLarge
		case c.needsCheckpoint(&c.position, c.risk(time.Now())):
			return wire.Checkpoint
		case c.s.draining.Load():
			return c.away(errStopping)
		case c.wantsEntered(&c.position) && !c.enter():
			return wire.TooLarge
		}
	}
	if call.step.isAway(ctx, &c.s.dialer) {
		return c.away(call.step.errAway())
	}
	if !c.placed {
		start := time.Now()
		if !call.step.wait(ctx, wait) {
			return wire.Overload
		}
		c.placed = true
		c.waited = time.Since(start)
	}
	return 0
}

// risk returns the work that would be lost with the pod. To move data is not work.
func (c *chain) risk(now time.Time) time.Duration {
	return now.Sub(c.began) - c.reading - c.outcome.Moved
}

// needsCheckpoint reports whether the event has to be stored before its step gets it.
func (c *chain) needsCheckpoint(p *position, risk time.Duration) bool {
	return c.limits.Budget >= 0 && risk >= c.limits.Budget || time.Until(p.event.DeliverAt()) > 0
}

// away spills the event because the step takes no connections or the pod is being stopped. It
// can go on elsewhere.
func (c *chain) away(why error) wire.Reason {
	c.outcome.Seen = wire.Seen{Away: true, Error: why.Error()}
	return wire.Overload
}

// wantsEntered reports whether the present event must be sent back together with the final one.
func (c *chain) wantsEntered(p *position) bool {
	return c.slip.Entering && p.at == len(c.slip.calls)-1
}

// enter keeps the event that enters the last step. It returns false if the event is too large.
func (c *chain) enter() bool {
	if c.event.Payload != nil || len(c.event.Data) > wire.MaxEntering {
		return false
	}
	c.entered = wire.AppendEvent(nil, c.event)
	return len(c.entered) <= wire.MaxEntering
}

// call makes one attempt. It gives the place back.
func (c *chain) call(ctx context.Context, call *call) (egress.Result, wire.Timing) {
	t := wire.Timing{Wait: c.waited}
	c.waited = 0
	start := time.Now()
	res, link := c.send(ctx, call, start)
	t.Took = time.Since(start) - res.Waited // until there was a place for it
	c.outcome.Moved += res.Moved
	c.placed = false
	call.step.leave()
	if res.Status != 0 {
		call.step.learn(t.Took)
	}
	if res.Reply == nil {
		c.replies.Failed()
		c.abort()
	}
	c.s.counts.calls.Add(1)
	if call.Reference && res.Err == nil && res.Reply != nil {
		res.Reply, res.Err = c.s.spool.resolve(c.owner, res.Reply, c.event, link)
	}
	if c.unwanted(&c.position) && res.Status >= 200 && res.Status <= 299 {
		res = egress.Result{Status: res.Status} // ignore the rest of the answer
	}
	return res, t
}

// send sends the event to the step, or completes the attempt that has begun early. link stands for the data, if the
// step gets it by reference.
func (c *chain) send(ctx context.Context, call *call, now time.Time) (_ egress.Result, link string) {
	e, extra := c.traced(), call.extra // advances the trace: an early attempt has advanced only a copy
	if c.relay.early != nil {
		return c.finish(), ""
	}
	if call.Reference {
		e, link, extra = byReference(e, extra)
	}
	c.relay = relay{Replies: &c.replies, ctx: ctx, c: c, from: c.position, risk: c.risk(now)}
	r := c.request(&c.relay, e, extra)
	if c.stepwise {
		r.Relay = nil
	}
	return c.s.client.Send(ctx, r, call.Format, call.timeout), link
}

// request returns the request of the attempt that l belongs to.
func (c *chain) request(l *relay, e *event.Event, extra []event.Attribute) *egress.Request {
	call := c.next(&l.from)
	r := &egress.Request{Target: &call.target, Event: e, Namespace: call.Namespace, PreferReply: true, Extra: extra, ReplyOwner: c.owner}
	r.IdempotencyKey = c.keys.Step(c.index(&l.from)).Key(l.from.scope)
	switch {
	case c.unwanted(&l.from):
		r.ReplyOwner = unwanted
	case !c.wantsFiles():
		r.ReplyMemory, r.Relay = l.Replies, l
	}
	return r
}

// wantsFiles reports whether a step of the chain gets large events as files.
func (c *chain) wantsFiles() bool { return c.s.Claims != "" && c.slip.reference }

// unwanted reports whether the step's answer goes nowhere.
func (c *chain) unwanted(p *position) bool { return c.slip.Discard && p.at == len(c.slip.calls)-1 }

// traced begins a hop, and returns the event with the trace context that the step gets.
func (p *position) traced() *event.Event {
	if !p.tracing {
		return p.event
	}
	if p.first {
		p.trace, p.tracing = p.event.Trace()
		return p.event
	}
	p.trace = p.trace.Next()
	if own, ok := p.event.Trace(); ok && own.TraceID != p.trace.TraceID {
		return p.event // the step before has begun another trace
	}
	return p.event.WithTrace(p.trace)
}

// failed gives the event back with the details of the failed attempt.
func (c *chain) failed(ctx context.Context, st *step, res egress.Result, t wire.Timing) {
	if errors.Is(res.Err, egress.ErrDial) {
		// Nothing was sent: there was no attempt.
		st.gone()
		c.spill(c.away(res.Err))
		return
	}
	reason := reasonOf(res)
	c.spill(reason)
	c.outcome.Seen = wire.Seen{Timing: t, Error: res.Err.Error(), Busy: res.Busy}
	switch reason {
	case wire.Status:
		c.outcome.Seen.Status, c.outcome.Seen.RetryAfter, c.outcome.Seen.Body = res.Status, res.RetryAfter, res.Body
	case wire.Unreachable:
		// A container that ends closes its idle connections. If an event was sent just then, it
		// is not known whether the step has read it.
		if !st.listens(ctx, &c.s.dialer) {
			st.gone()
			c.outcome.Seen.Ended = true
		}
	}
}

// reasonOf classifies a failed attempt.
func reasonOf(res egress.Result) wire.Reason {
	var timeout net.Error
	switch {
	case errors.Is(res.Err, event.ErrPayloadUnavailable):
		return wire.TooLarge
	case res.Status != 0:
		return wire.Status
	case errors.Is(res.Err, context.DeadlineExceeded), errors.As(res.Err, &timeout) && timeout.Timeout():
		return wire.Timeout
	}
	return wire.Unreachable
}

// spill ends the chain in front of the step at which it stands.
func (c *chain) spill(reason wire.Reason) {
	c.outcome.Kind, c.outcome.Reason, c.outcome.Step = wire.Spilled, reason, c.at
	c.outcome.Order = c.order
	c.outcome.Event = !c.first // the dispatcher has the request's event already
	c.entered = nil
	if c.first {
		c.event = nil
	}
}

// begin counts the chain.
func (c *chain) begin() {
	c.began = time.Now()
	c.outcome.Ran = c.ran[:0]
	if c.s.Claims != "" {
		c.owner = strconv.FormatUint(c.s.next.Add(1), 36)
	}
}

// close releases the chain's place, memory and files. The answer was sent, or never will be.
func (c *chain) close() {
	if c.placed {
		c.next(&c.position).step.leave()
	}
	c.dropMark()
	c.s.memory.Release(c.charged + c.replies.Held())
	c.s.spool.release(c.owner)
	c.s.chains.Add(-1)
}
