package payload

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Payloads that nobody needs any more are deleted a while after their record
// was settled:
//
//	record settled --> queue --- discardDelay ---> still one group, and the broker answers? --> delete
//	                     '-- full: left to the sweeper                           '-- no: left to it, too
//
// The delay is for records that come back. A step may answer with the payload that it was sent:
// then two records have it, the step's and the answer's. A process that publishes the answer may be
// killed before it settles the step's record. That comes back within the backend's redelivery time
// (10 s) and needs the payload, even if the answer was settled in the meantime. A record that comes
// back later than that was processed to its end before, and may find its payload deleted.
const (
	discardDelay   = 30 * time.Second
	finishDelay    = time.Second // when the dispatcher stops
	discardTimeout = 30 * time.Second
	discardQueue   = 8192
	discardAtOnce  = 8
)

// Discards deletes payloads, in the order in which their records were settled.
type Discards struct {
	claims  *Claims
	tables  *flow.Tables
	backend backend.Admin
	wake    chan struct{} // capacity 1

	mu     sync.Mutex
	queue  []discard
	pinned map[string]int // how many readers need a payload, by its object
}

// NewDiscards returns an empty queue. If claims is nil, it stays empty.
func NewDiscards(claims *Claims, tables *flow.Tables, b backend.Admin) *Discards {
	return &Discards{claims: claims, tables: tables, backend: b, wake: make(chan struct{}, 1), pinned: make(map[string]int)}
}

// Settled names the record that had a payload. The zero value: no record ever had it.
type Settled struct {
	// Log is the channel's. Source is where the record was: Log, or one of its side logs.
	Log, Source string
	// Group has settled the record; "" if the channel had no subscription.
	Group  string
	Stored time.Time
}

type discard struct {
	Settled
	claim claimcheck.Claim
	due   time.Time
	// last: its channel was draining and had no other group, so it may be gone by the time that is due.
	last bool
}

// Add queues p for deletion, if it is stored and not lent.
func (q *Discards) Add(p event.Payload, from Settled) {
	if stored, ok := p.(*claimed); ok && !stored.lent {
		q.add(discard{claim: stored.claim, Settled: from})
	}
}

// Pin keeps p from being deleted until Unpin, for a reader that has no record.
func (q *Discards) Pin(p event.Payload) { q.pin(Object(p), 1) }

// Unpin undoes one Pin.
func (q *Discards) Unpin(p event.Payload) { q.pin(Object(p), -1) }

// pin adds n to the readers of an object, and returns their number.
func (q *Discards) pin(object string, n int) int {
	if object == "" {
		return 0
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pinned[object] += n; q.pinned[object] == 0 {
		delete(q.pinned, object)
	}
	return q.pinned[object]
}

func (q *Discards) add(d discard) {
	d.due = time.Now().Add(discardDelay)
	if c := q.tables.Current().ByLog(d.Log); c != nil && c.Draining {
		d.last = q.alone(&d)
	}
	q.mu.Lock()
	if q.claims != nil && len(q.queue) < discardQueue {
		q.queue = append(q.queue, d)
	}
	first := len(q.queue) == 1
	q.mu.Unlock()
	if first {
		select {
		case q.wake <- struct{}{}:
		default:
		}
	}
}

// take removes and returns the discards that are due, and the time until the next.
func (q *Discards) take(now time.Time) (due []discard, next time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := 0
	for n < len(q.queue) && !q.queue[n].due.After(now) {
		n++
	}
	due = append(due, q.queue[:n]...)
	q.queue = append(q.queue[:0], q.queue[n:]...)
	if len(q.queue) > 0 {
		return due, q.queue[0].due.Sub(now)
	}
	return due, 0
}

// Run deletes payloads until ctx ends.
func (q *Discards) Run(ctx context.Context) {
	for {
		due, next := q.take(time.Now())
		q.delete(ctx, due)
		var later <-chan time.Time
		if next > 0 {
			later = time.After(next)
		} else if len(due) > 0 {
			continue // something may have come meanwhile
		}
		select {
		case <-ctx.Done():
			return
		case <-q.wake:
		case <-later:
		}
	}
}

// Finish deletes the remaining payloads, due or not, until ctx ends. By then the subscriptions are
// closed. It leaves the backend a moment to store the last acks: the process may be killed while it
// stops.
func (q *Discards) Finish(ctx context.Context) {
	q.mu.Lock()
	settled := slices.ContainsFunc(q.queue, func(d discard) bool { return d.Group != "" })
	q.mu.Unlock()
	if settled && !sleep.For(ctx, finishDelay) {
		return
	}
	due, _ := q.take(time.Now().Add(discardDelay))
	q.delete(ctx, due)
}

func (q *Discards) delete(ctx context.Context, due []discard) {
	if len(due) == 0 {
		return
	}
	var g errgroup.Group
	g.SetLimit(discardAtOnce)
	settled := q.settled(ctx, due)
	for i := range due {
		if !q.alone(&due[i]) || !settled(&due[i]) {
			continue
		}
		if q.pin(due[i].claim.Object, 0) > 0 {
			q.add(due[i]) // once more
			continue
		}
		g.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, discardTimeout)
			defer cancel()
			// The observer has seen any failure, and the sweeper deletes the payload later.
			_, _ = q.claims.room.Discard(ctx, due[i].claim)
			return nil
		})
	}
	_ = g.Wait()
}

// alone reports whether no other group can have got the record. Before another group is made the table
// says so (Channel.Shared). If it does not yet, such a group will only get records published later.
func (q *Discards) alone(d *discard) bool {
	if d.Log == "" {
		return true
	}
	v := q.tables.Hold()
	defer v.Release()
	c := v.ByLog(d.Log)
	if c == nil {
		return d.last
	}
	groups := 1
	if d.Group == "" {
		groups = 0
	}
	return len(c.Subscriptions) == groups && !c.Shared
}

// settled asks the backend whether the acks have arrived, as they are not confirmed: an ack is lost
// if its connection breaks, and then the record comes back.
func (q *Discards) settled(ctx context.Context, due []discard) func(*discard) bool {
	type key struct{ log, group string }
	oldest, gone := make(map[key]time.Time), make(map[key]bool)
	for i := range due {
		k := key{due[i].Source, due[i].Group}
		if _, asked := oldest[k]; asked || gone[k] || k.group == "" {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, discardTimeout)
		if lag, err := q.backend.Lag(limited, k.log, k.group); err == nil {
			oldest[k] = lag.Oldest
		} else {
			gone[k] = errors.Is(err, backend.ErrNotFound)
		}
		cancel()
	}
	return func(d *discard) bool {
		k := key{d.Source, d.Group}
		if gone[k] { // no record comes back to a group that was deleted with its channel
			return d.last && q.tables.Current().ByLog(d.Log) == nil
		}
		at, known := oldest[k]
		return d.Group == "" || known && !at.Equal(d.Stored)
	}
}
