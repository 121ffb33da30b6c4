package limits

import (
	"context"
	"hash/maphash"
	"net/http"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Permit implements engine.Permit, the right to make one call. It counts against Rule.MaxInFlight until End is called.
type Permit struct {
	limit       *limit
	key         *key
	gate        chan struct{}
	sent, ended bool
}

// Await implements egress.Ticket.
func (t *Permit) Await(ctx context.Context, takeSlot func(alone bool) error) error {
	select {
	case t.gate <- struct{}{}:
		defer func() { <-t.gate }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	for {
		switch wait, alone := t.untilTurn(); {
		// A wait this long means that the key was paused, or its rate lowered, after the permit was granted. Give up, so as not to tie up
		// the permit.
		case wait > 2*ahead:
			return egress.ErrNoPlace
		case wait <= 0:
			err := takeSlot(alone)
			if err == nil {
				t.noteSent()
			}
			return err
		case !sleep.For(ctx, wait):
			return context.Cause(ctx)
		}
	}
}

func (t *Permit) untilTurn() (wait time.Duration, alone bool) {
	l, k := t.limit, t.key
	l.lim.mu.Lock()
	defer l.lim.mu.Unlock()
	return l.next(k) - l.lim.now(), k.permits == k.unsent && k.hash != maphash.String(l.lim.seed, "")
}

func (t *Permit) noteSent() {
	l, k := t.limit, t.key
	l.lim.mu.Lock()
	defer l.lim.mu.Unlock()
	if now := l.lim.now(); k.sent == 0 {
		k.sent = now
	} else {
		k.sent = min(max(l.next(k), now-catchUp), now)
	}
	if !t.sent { // decrement only once, even if the call is sent again with a new auth token
		k.unsent--
	}
	t.sent = true
	l.changed(k)
}

// MaxRetryAfter is the longest pause that a server may ask for, unless a policy says otherwise.
const MaxRetryAfter = time.Hour

// Answered releases the permit after its call was made. A 429 with Retry-After pauses further calls with the same limit key.
func (t *Permit) Answered(res *egress.Result, p *egress.Policy) {
	maxPause := MaxRetryAfter
	switch {
	case res.Status != http.StatusTooManyRequests:
		maxPause = 0
	case p.RetryAfterMax != nil:
		maxPause = *p.RetryAfterMax
	}
	t.end(min(res.RetryAfter, maxPause))
}

// End releases the permit. It is idempotent, and t may be nil.
func (t *Permit) End() { t.end(0) }

func (t *Permit) end(pause time.Duration) {
	if t == nil {
		return
	}
	l, k := t.limit, t.key
	l.lim.mu.Lock()
	defer l.lim.mu.Unlock()
	if t.ended {
		return
	}
	if t.ended = true; !t.sent {
		k.unsent--
	}
	if pause > 0 {
		k.paused = max(k.paused, l.lim.now()+pause)
	}
	k.permits--
	l.permits--
	l.changed(k)
}

// isFor reports whether t belongs to queue and has not been released. Limiter.mu must be held.
func (t *Permit) isFor(queue Queue) bool {
	hash := maphash.String(t.limit.lim.seed, queue.Key)
	return !t.ended && t.limit.name == queue.Name && (t.key.hash == hash || t.key.hash == hash%overflowKeys || t.key.hash == lastKey)
}
