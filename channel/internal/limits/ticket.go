package limits

import (
	"context"
	"hash/maphash"
	"net/http"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Ticket is the right to make one call. It counts as in flight until End, and for the rate once it is sent. It implements engine.Ticket.
type Ticket struct {
	limit       *limit
	key         *key
	gate        chan struct{}
	sent, ended bool
}

// Await implements egress.Ticket.
func (t *Ticket) Await(ctx context.Context, place func(alone bool) error) error {
	select {
	case t.gate <- struct{}{}:
		defer func() { <-t.gate }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	for {
		switch wait, alone := t.untilTurn(); {
		case wait > 2*ahead: // the key was paused meanwhile, or its rate lowered
			return egress.ErrNoPlace
		case wait <= 0:
			err := place(alone)
			if err == nil {
				t.noteSent()
			}
			return err
		case !sleep.For(ctx, wait):
			return context.Cause(ctx)
		}
	}
}

func (t *Ticket) untilTurn() (wait time.Duration, alone bool) {
	l, k := t.limit, t.key
	l.room.mu.Lock()
	defer l.room.mu.Unlock()
	return l.next(k) - l.room.now(), k.tickets == k.unsent && k.hash != maphash.String(l.room.seed, "")
}

func (t *Ticket) noteSent() {
	l, k := t.limit, t.key
	l.room.mu.Lock()
	defer l.room.mu.Unlock()
	if now := l.room.now(); k.sent == 0 {
		k.sent = now
	} else {
		k.sent = min(max(l.next(k), now-catchUp), now)
	}
	if !t.sent { // else the call is repeated with a new token
		k.unsent--
	}
	t.sent = true
	l.changed(k)
}

// RetryAfterMost is the longest pause that a server may ask for, unless a policy says otherwise.
const RetryAfterMost = time.Hour

// Answered is End for a call that was made. A 429 with Retry-After pauses the key.
func (t *Ticket) Answered(res *egress.Result, p *egress.Policy) {
	most := RetryAfterMost
	switch {
	case res.Status != http.StatusTooManyRequests:
		most = 0
	case p.RetryAfterMax != nil:
		most = *p.RetryAfterMax
	}
	t.end(min(res.RetryAfter, most))
}

// End gives the ticket back. It may be called again, and t may be nil.
func (t *Ticket) End() { t.end(0) }

func (t *Ticket) end(pause time.Duration) {
	if t == nil {
		return
	}
	l, k := t.limit, t.key
	l.room.mu.Lock()
	defer l.room.mu.Unlock()
	if t.ended {
		return
	}
	if t.ended = true; !t.sent {
		k.unsent--
	}
	if pause > 0 {
		k.paused = max(k.paused, l.room.now()+pause)
	}
	k.tickets--
	l.tickets--
	l.changed(k)
}

// isFor reports whether the ticket is unused, and is one of a line. It is called with the Room's lock held.
func (t *Ticket) isFor(line Line) bool {
	hash := maphash.String(t.limit.room.seed, line.Key)
	return !t.ended && t.limit.name == line.Name && (t.key.hash == hash || t.key.hash == hash%overflowKeys || t.key.hash == lastKey)
}
