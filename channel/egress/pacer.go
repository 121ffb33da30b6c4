package egress

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// Pacer is a Sender that can wait until Target.Rate allows another event. With MaxInFlightPerPod, it also waits until a pod exists.
type Pacer interface {
	Sender
	// Turn waits until one more event may be sent to t, and then returns true. It gives up and returns false after a few seconds,
	// so that the caller can check whether t has changed.
	Turn(ctx context.Context, t *Target) bool
}

const (
	// turnWait is how long Pacer.Turn waits for the rate limit before it gives up.
	turnWait = 3 * time.Second
	// lateTurn keeps the rate accurate: if an event is sent up to this much too late, the next pause is shortened to make up for it.
	lateTurn = 20 * time.Millisecond
	// maxLag is how long a request may wait at a later pacer before the earlier pacer is held back.
	maxLag = 250 * time.Millisecond
)

// pacer spreads events to one host and port evenly over time.
type pacer struct {
	first queue // events waiting for the next turn, at most one per path

	mu   sync.Mutex
	last time.Time // scheduled time of the last turn
	next time.Time // when the next event may be sent, if the rate stays the same
}

// queue is a lock that waiters acquire in FIFO order.
type queue chan struct{}

func newQueue() queue { return make(queue, 1) }

func newPacer() *pacer { return &pacer{first: newQueue()} }

// Turn implements Pacer.
func (c *Client) Turn(ctx context.Context, t *Target) bool {
	e, err := c.endpoint(t)
	if err != nil {
		return true // Send will report the error
	}
	if w := c.routeTo(e, t.MaxInFlightPerPod); w.limit > 0 {
		select {
		case <-w.replicas.Present():
		case <-time.After(turnWait):
			return false
		case <-ctx.Done():
			return false
		}
	}
	return t.Rate <= 0 || e.pool.pacer.turn(ctx, e.paced, t.Rate)
}

// turn waits until the rate limit (per second) lets one event through. It gives up and returns false after turnWait. Pass the queue of the
// event's URL path: paths take turns, so a busy one cannot starve the others.
func (p *pacer) turn(ctx context.Context, path queue, rate float64) bool {
	over := time.NewTimer(turnWait)
	defer over.Stop()
	for _, q := range [2]queue{path, p.first} {
		select {
		case q <- struct{}{}:
			defer func() { <-q }()
		case <-over.C:
			return false
		case <-ctx.Done():
			return false
		}
	}
	pause := time.Duration(float64(time.Second) / rate)
	for {
		wait := p.take(pause)
		if wait <= 0 {
			return true
		}
		due := time.NewTimer(wait)
		select {
		case <-due.C:
			continue
		case <-over.C:
		case <-ctx.Done():
		}
		due.Stop()
		return false
	}
}

// respace spreads out requests that have passed the earlier pacer, and have then bunched up in another wait. They tie up slots, so the
// earlier pacer is held back until they have left. An error matches ErrNoPlace, which tells the caller that nothing was sent.
func (p *pacer) respace(ctx context.Context, earlier *pacer, rate float64, s *slot) error {
	if rate <= 0 {
		return nil
	}
	since := time.Now()
	for !p.turn(ctx, newQueue(), rate) {
		if ctx.Err() != nil {
			s.waited += max(time.Since(since), 1) // FoundNoPlace ignores a zero wait
			return fmt.Errorf("%w: %w", ErrNoPlace, context.Cause(ctx))
		}
	}
	if s.waited += time.Since(since); time.Since(since) > maxLag {
		earlier.mu.Lock()
		defer earlier.mu.Unlock()
		earlier.last = time.Now().Add(lateTurn) // its next turn then comes just after p's next turn
	}
	return nil
}

// take records a send and returns 0 if the given pause has elapsed since the previous send. Otherwise it returns the time left to wait.
func (p *pacer) take(pause time.Duration) time.Duration {
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	at := p.last.Add(pause)
	if wait := at.Sub(now); wait > 0 {
		return wait
	}
	if now.Sub(at) > lateTurn {
		at = now // restart the schedule, so that an idle period is not followed by a burst
	}
	p.last, p.next = at, at.Add(pause)
	return 0
}

// idle reports whether the rate limit would let an event through now, so that the pacer can safely be discarded.
func (p *pacer) idle() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !time.Now().Before(p.next)
}
