package egress

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/address"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// Send makes one attempt, once the target has a place for it. It returns when the
// response has been read completely, when timeout has passed since, or when ctx ends.
func (c *Client) Send(ctx context.Context, r *Request, f Format, timeout time.Duration) (res Result) {
	e, err := c.endpoint(r.Target)
	if err != nil {
		return Result{Err: err}
	}
	g := e.pool.limiter
	if r.PreferReply {
		g.limitTo(cmp.Or(r.Target.MaxInFlight, c.MaxConnsPerHost))
	}
	queue := ctx
	if r.Queue != nil {
		queue = r.Queue
	}
	l, waited, err := e.acquire(queue, r, "", r.Target.Rate)
	if err != nil {
		res = sendFailed(r.Target, fmt.Errorf("wait for a place: %w", err))
		res.Waited = waited
		return res
	}
	began, o := time.Now(), unclear
	defer func() { res.Busy, res.Waited = g.release(l, began, o), waited }() // also after a panic
	if r.BeforeSend != nil {
		if err := r.BeforeSend(ctx); err != nil {
			return Result{Err: err}
		}
		began = time.Now()
	}
	if r.Called != nil {
		r.Called.Store(began.UnixNano())
	}
	if c.Direct != nil && e.lean && (r.PreferReply || r.Quiet > 0) && !r.Once { // pods end more often than a gateway
		res = c.reach(ctx, e, r, f, timeout)
	} else {
		res = c.attempt(ctx, e, r, f, clock{began: began, timeout: timeout})
	}
	if res.Status != 0 || ctx.Err() == nil { // else the caller has ended it
		o = r.outcomeOf(&res)
	}
	if len(res.Body) == 0 {
		res.Body = res.why(timeout)
	} else if !e.filter { // Error pages tend to repeat the path. A filter's path has no secret, and its answer is parsed.
		tokens := address.TokensOf(r.Target.URL)
		if res.Body = tokens.Hide(res.Body); res.Refusal != nil {
			res.Refusal.Body = tokens.Hide(res.Refusal.Body)
		}
	}
	return res
}

// Crowded reports whether a target takes no more events at a time than it gets, as far as that is
// known.
func (c *Client) Crowded(t *Target) bool {
	e, err := c.endpoint(t)
	return err == nil && e.pool.limiter.crowded(e.lane)
}

// mostLean is the most data that the lean path sends. It reads no answer before all is written: a
// receiver that answers sooner, and reads no more, would hold it up.
const mostLean = 2 << 20

// clock has the times of an attempt.
type clock struct {
	began   time.Time
	timeout time.Duration
	sending time.Duration // in which the request's data moved
	worked  time.Duration // until the header of a large answer came, without sending
}

func (c clock) deadline() time.Time { return c.began.Add(c.timeout) }

// attempt sends r in the way that suits it.
func (c *Client) attempt(ctx context.Context, e *endpoint, r *Request, f Format, t clock) Result {
	if c.Token != nil && r.Target.Audience != "" && r.Target.Identity != "" {
		with, err := c.identified(ctx, r)
		if err != nil {
			return sendFailed(r.Target, err)
		}
		r = with
	}
	if e.lean && len(r.Event.Data) <= mostLean {
		if r.Event.Payload == nil {
			return c.sendLean(ctx, e, r, f, nil, t)
		}
		// A payload that is in memory as well is sent from there, in one write and without a
		// copy.
		if held, ok := r.Event.Payload.(event.Held); ok && !structured(r.Event, f) {
			if data, release := held.Hold(); data != nil {
				defer release()
				return c.sendLean(ctx, e, r, f, data, t)
			}
		}
	}
	return c.sendFull(ctx, e, r, f, t)
}

// identified returns r with the token that its target wants. An error is worth another attempt:
// there may be a token later.
func (c *Client) identified(ctx context.Context, r *Request) (*Request, error) {
	token, err := c.Token(ctx, r.Target.Identity, r.Target.Audience)
	if err != nil {
		return nil, fmt.Errorf("token for %s: %w", r.Target.Identity, cause(ctx, err))
	}
	with := *r
	with.Extra = append(slices.Clone(r.Extra), event.Attribute{Name: "authorization", Value: "Bearer " + token})
	return &with, nil
}
