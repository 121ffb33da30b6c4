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

// chain is the state of one request's chain of steps. Only the goroutine that serves the request uses it.
type chain struct {
	s      *Sidecar
	slip   *slip
	limits wire.Limits
	keys   wire.Keys
	owner  string // id under which the chain stores its payload files; "" if Config.Claims is not set
	began  time.Time

	timesFull uint64 // Sidecar.timesFull when the chain arrived

	position
	hasSlot bool // whether the chain holds a slot at its next step
	waited  time.Duration
	reading time.Duration // time spent receiving a large event; 0 for a small one

	entered []byte // the last step's input event, encoded; set only if slip.Entering asks to return it
	charged int64  // bytes charged to the memory budget, excluding replies
	replies budget.Replies

	relay    relay
	marker   *marker // where to restart the chain; set only if the current event was streamed and no copy was kept
	stepwise bool    // disables streaming an answer to the next step

	outcome wire.Outcome
	ran     [4]wire.Timing // initial backing array of outcome.Ran
	chosen  [4]uint8       // initial backing array of order
}

// position records a chain's progress.
type position struct {
	at, end int // index of the next step to run, and of the first step not to run
	// event is the next step's input, which is kept until that step has fully answered. Once the chain has ended, it is the final
	// event.
	event *event.Event
	first bool    // true while the chain still holds the request's original event
	order []uint8 // indexes in slip.calls of the steps chosen so far; only used with Slip.Choose
	scope string  // the steps' Idempotency-Keys are derived from this; "" if an older dispatcher sent the event

	keyChanged bool // set only with Limits.SameKey

	tracing bool
	trace   event.Trace // trace context of the latest call to a step; valid if tracing is set
}

// next returns the step to call at position p.
func (c *chain) next(p *position) *call { return &c.slip.calls[c.index(p)] }

// index returns the index in c.slip.calls of the next step to call, given the chain's progress p.
func (c *chain) index(p *position) int {
	if c.slip.Choose {
		return int(p.order[p.at])
	}
	return p.at
}

// advance moves p past the step that answered with reply. A nil reply ends the chain.
func (c *chain) advance(p *position, reply *event.Event) {
	if reply != nil && c.limits.Carry != "" {
		reply = reply.Inherit(p.event, c.limits.Carry)
	}
	p.keyChanged = c.limits.SameKey && reply != nil && reply.Get("partitionkey") != p.event.Get("partitionkey")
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

// follow chooses the next step: the first whose filter matches the current event and that has not run yet. If none does, the chain ends.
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

// run calls the steps until the chain completes or must stop early, and fills in c.outcome. If it returns an error, c.outcome is not valid.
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

// mayCall checks that the chain may continue, and waits for a free slot at the next step. It returns 0, or the reason for stopping.
func (c *chain) mayCall(ctx context.Context, call *call) wire.Reason {
	if c.relay.early != nil {
		return 0 // relay.Offer has already made the checks below, taken a slot and started the call
	}
	wait := c.s.MaxWait
	switch {
	case len(c.outcome.Ran) == 0 && c.limits.Wait > 0:
		wait = min(wait, c.limits.Wait)
	case c.limits.SpillAfter >= 0 && !c.staysInPod():
		wait = min(wait, c.limits.SpillAfter)
	}
	if c.limits.Deadline > 0 {
		wait = min(wait, max(0, c.limits.Deadline-time.Since(c.began)))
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
	if call.step.isDown(ctx, &c.s.dialer) {
		return c.away(call.step.errDown())
	}
	if !c.hasSlot {
		start := time.Now()
		if !call.step.wait(ctx, wait) {
			return wire.Overload
		}
		c.hasSlot = true
		c.waited = time.Since(start)
	}
	return 0
}

// risk returns how much processing time would be lost if the pod died now. Time spent transferring event data does not count.
func (c *chain) risk(now time.Time) time.Duration {
	return now.Sub(c.began) - c.reading - c.outcome.Moved
}

// needsCheckpoint reports whether the chain must stop so that the dispatcher can store the event. That is the case if a crash would lose
// too much work, if the event is scheduled for later delivery, or if going on could reorder the events of a key.
func (c *chain) needsCheckpoint(p *position, risk time.Duration) bool {
	if p.keyChanged || c.limits.Deadline > 0 && time.Since(c.began) >= c.limits.Deadline {
		return true
	}
	if c.limits.Budget > 0 && c.staysInPod() {
		risk -= fullPodGrace
	}
	return c.limits.Budget >= 0 && risk >= c.limits.Budget || time.Until(p.event.DeliverAt()) > 0
}

// away records that this pod cannot run the step: the step is not listening, or the pod is stopping. It returns wire.Overload although
// nothing is overloaded, because dispatchers of every version react to that by trying another pod.
func (c *chain) away(why error) wire.Reason {
	c.outcome.Seen = wire.Seen{Away: true, Error: why.Error()}
	return wire.Overload
}

// wantsEntered reports whether the current step's input must be sent back to the dispatcher. The dispatcher can ask for the last step's
// input, which a dead letter may need.
func (c *chain) wantsEntered(p *position) bool {
	return c.slip.Entering && p.at == len(c.slip.calls)-1
}

// enter saves the last step's input in c.entered. The dispatcher needs that event as the dead letter, in case it cannot deliver the step's
// answer. enter returns false if the event is too large to send back.
func (c *chain) enter() bool {
	if c.event.Payload != nil || len(c.event.Data) > wire.MaxEntering {
		return false
	}
	c.entered = wire.AppendEvent(nil, c.event)
	return len(c.entered) <= wire.MaxEntering
}

// call makes one attempt at a step, and releases the step's slot.
func (c *chain) call(ctx context.Context, call *call) (egress.Result, wire.Timing) {
	t := wire.Timing{Wait: c.waited}
	c.waited = 0
	start := time.Now()
	res, link := c.send(ctx, call, start)
	t.Took = time.Since(start) - res.Waited // exclude time spent waiting for a slot
	c.outcome.Moved += res.Moved
	if link != "" {
		c.outcome.Referred |= 1 << len(c.outcome.Ran)
	}
	c.hasSlot = false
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
		res = egress.Result{Status: res.Status} // the reply would be discarded anyway, so any 2xx is a success
	}
	return res, t
}

// send calls the step with the current event, and waits for the result. If the step was given a URL instead of the data, send also returns
// that URL.
func (c *chain) send(ctx context.Context, call *call, now time.Time) (_ egress.Result, link string) {
	// relay.Offer may have started this call already, to stream the previous step's answer into it. Then we only wait for the result.
	// c.traced must run in either case, because Offer advanced only a copy of the trace context.
	e, extra := c.traced(), call.extra
	if c.relay.early != nil {
		return c.finish(), ""
	}
	if call.Reference {
		e, link, extra = byReference(e, extra, call.links)
	}
	c.relay = relay{Replies: &c.replies, ctx: ctx, c: c, from: c.position, risk: c.risk(now)}
	r := c.request(&c.relay, e, extra)
	if c.stepwise {
		r.Relay = nil
	}
	return c.s.client.Send(ctx, r, call.Format, call.timeout), link
}

// request builds the request that sends e to the step at position l.from.
func (c *chain) request(l *relay, e *event.Event, extra []event.Attribute) *egress.Request {
	call := c.next(&l.from)
	r := &egress.Request{Target: &call.target, Event: e, Namespace: call.Namespace, PreferReply: true, Extra: extra, ReplyOwner: c.owner}
	r.IdempotencyKey, r.MaxStructured = c.keys.Step(c.index(&l.from)).Key(l.from.scope), c.limits.Structured
	switch {
	case c.unwanted(&l.from):
		r.ReplyOwner, r.MaxStructured = unwanted, 0
	case !c.wantsFiles():
		r.ReplyMemory, r.Relay = l.Replies, l
	}
	return r
}

// wantsFiles reports whether a step of the chain gets large events as files.
func (c *chain) wantsFiles() bool { return c.s.Claims != "" && c.slip.reference }

// unwanted reports whether the next step is the last one, and the dispatcher does not need its answer.
func (c *chain) unwanted(p *position) bool { return c.slip.Discard && p.at == len(c.slip.calls)-1 }

// traced returns the event to send to the next step, with its trace context set. It advances p.trace, so call it once per step.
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
		return p.event // the previous step started a new trace, so do not overwrite it
	}
	return p.event.WithTrace(p.trace)
}

// failed ends the chain at the failed step, and records the attempt's details in the outcome.
func (c *chain) failed(ctx context.Context, st *step, res egress.Result, t wire.Timing) {
	if errors.Is(res.Err, egress.ErrDial) {
		// The step never got the event, so report it as down instead of reporting a failed attempt.
		st.markDown()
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
		// The connection broke. If the step no longer accepts connections either, it has exited, perhaps because this event crashed it.
		if !st.listens(ctx, &c.s.dialer) {
			st.markDown()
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

// spill stops the chain before its next step, so that the event returns to the dispatcher.
func (c *chain) spill(reason wire.Reason) {
	c.outcome.Kind, c.outcome.Reason, c.outcome.Step = wire.Spilled, reason, c.at
	c.outcome.Order = c.order
	c.outcome.Event = !c.first // send the event back only if it is not the event that the dispatcher sent us
	c.entered = nil
	if c.first {
		c.event = nil
	}
}

// begin records the start time, and assigns the id under which the chain owns files.
func (c *chain) begin() {
	c.began = time.Now()
	c.outcome.Ran = c.ran[:0]
	if c.s.Claims != "" {
		c.owner = strconv.FormatUint(c.s.next.Add(1), 36)
	}
}

// close releases the chain's slot, memory and files. It is called once the answer has been sent or abandoned.
func (c *chain) close() {
	if c.hasSlot {
		c.next(&c.position).step.leave()
	}
	c.dropMarker()
	c.s.memory.Release(c.charged + c.replies.Held())
	c.s.spool.release(c.owner)
	c.s.chains.Add(-1)
}
