package egress

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/address"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/gunzip"
)

// Send waits for a slot at the target and makes one attempt. It returns when the response has been read, the timeout expires, or
// ctx ends. The timeout starts once the slot is acquired.
func (c *Client) Send(ctx context.Context, r *Request, f Format, timeout time.Duration) (res Result) {
	e, err := c.endpoint(r.Target)
	if err != nil {
		return Result{Err: err}
	}
	if r.PreferReply {
		e.pool.limiter.limitTo(cmp.Or(r.Target.MaxInFlight, c.MaxConnsPerHost))
	}
	queue := ctx
	if r.Queue != nil {
		queue = r.Queue
	}
	w := c.routeOf(e, r)
	s, err := e.acquire(queue, r, w, "", r.Target.Rate)
	if err != nil {
		res = sendFailed(r.Target, fmt.Errorf("wait for a place: %w", err))
		res.Waited, res.Busy = s.waited, errors.Is(err, ErrNoPod)
		return res
	}
	began, o := time.Now(), unclear
	defer func() { e.release(&s, began, o, &res) }() // deferred, so that a panic also frees the slot
	// Do most of the waiting before BeforeSend. It may store an intent, after which a crash makes the event a dead letter.
	if err := e.pool.slotPacer.respace(queue, e.pool.pacer, r.Target.Rate, &s); err != nil {
		return sendFailed(r.Target, err)
	}
	if r.BeforeSend != nil {
		if err := r.BeforeSend(ctx); err != nil {
			return Result{Err: err}
		}
	}
	if err := e.pool.sendPacer.respace(queue, e.pool.slotPacer, r.Target.Rate, &s); err != nil {
		return sendFailed(r.Target, err)
	}
	began = time.Now()
	if r.Called != nil {
		r.Called.Store(began.UnixNano())
	}
	if w.direct || w.replicas != nil {
		res = c.reach(ctx, e, r, w, &s, func(at *endpoint, headers []event.Attribute) Result {
			return c.attempt(ctx, at, withHeaders(r, headers), f, clock{began: time.Now(), timeout: timeout})
		})
	} else {
		res = c.attempt(ctx, e, r, f, clock{began: began, timeout: timeout})
	}
	// Report the outcome to the limiter. Skip attempts that the caller cancelled, which say nothing about the server's load.
	if res.Status != 0 || ctx.Err() == nil {
		o = r.outcomeOf(&res)
	}
	if len(res.Body) == 0 {
		res.Body = res.why(timeout)
	} else if !e.filter {
		// Error pages often echo the URL path, so mask any secrets from that path. We skip this for Knative's broker-filter service: its
		// paths have no secrets, and masking could break its JSON response, which we parse later.
		tokens := address.TokensOf(r.Target.URL)
		if res.Body = tokens.Hide(res.Body); res.Refusal != nil {
			res.Refusal.Body = tokens.Hide(res.Refusal.Body)
		}
	}
	return res
}

// Crowded reports whether a target appears saturated, so that more concurrency would not help.
func (c *Client) Crowded(t *Target) bool {
	e, err := c.endpoint(t)
	return err == nil && e.pool.limiter.crowded(e.lane)
}

// maxLean is the largest body, in bytes, that our own HTTP client sends. That client writes the whole request before reading. A larger
// write could block if the server responded early and stopped reading.
const maxLean = 2 << 20

// clock holds the timings of an attempt.
type clock struct {
	began   time.Time
	timeout time.Duration
	sending time.Duration // time spent transferring the request's data
	worked  time.Duration // time until the header of a large answer arrived, excluding the upload
}

func (c clock) deadline() time.Time { return c.began.Add(c.timeout) }

// post sends r with our own HTTP client (sendLean) if possible, and otherwise with net/http (sendFull).
func (c *Client) post(ctx context.Context, e *endpoint, r *Request, f Format, t clock) Result {
	if c.Token != nil && r.Target.Audience != "" && r.Target.Identity != "" {
		with, err := c.identified(ctx, r)
		if err != nil {
			return sendFailed(r.Target, err)
		}
		r = with
	}
	if f == Structured && gunzip.Is(r.Event.ContentEncoding()) {
		with, err := c.inflated(ctx, r, t)
		if err != nil {
			return sendFailed(r.Target, fmt.Errorf("%w: %w", ErrPayload, err))
		}
		r = with
	}
	if e.lean && len(r.Event.Data) <= maxLean {
		if r.Event.Payload == nil {
			return c.sendLean(ctx, e, r, f, nil, t)
		}
		// If the payload is also cached in memory, send it from there, in one write and without a copy.
		if held, ok := r.Event.Payload.(event.Held); ok && !structured(r.Event, f) {
			if data, release := held.Hold(); data != nil {
				defer release()
				return c.sendLean(ctx, e, r, f, data, t)
			}
		}
	}
	return c.sendFull(ctx, e, r, f, t)
}

// identified returns a copy of r with the bearer token for its target. Errors are retryable, as a token may be available later.
func (c *Client) identified(ctx context.Context, r *Request) (*Request, error) {
	token, err := c.Token(ctx, r.Target.Identity, r.Target.Audience)
	if err != nil {
		return nil, fmt.Errorf("token for %s: %w", r.Target.Identity, cause(ctx, err))
	}
	with := *r
	with.Extra = append(slices.Clone(r.Extra), event.Attribute{Name: "authorization", Value: "Bearer " + token})
	return &with, nil
}
