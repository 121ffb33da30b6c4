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

// Payloads that are no longer needed are deleted some time after their record is acked:
//
//	record acked --> queue --> wait discardDelay --> no other consumer group, and the broker confirms the ack? --yes--> delete
//	                   '-- full: leave it to the sweeper          '-- no: leave it to the sweeper
//
// The delay protects records that are redelivered. Suppose a step echoes its input, so that input record A and answer record B share one
// payload. The process publishes B, and dies before acking A. Another process soon acks B, but A is redelivered up to 10 s later and still
// needs the payload. If A comes back after the payload is deleted, nothing is lost, because B was processed.
const (
	discardDelay   = 30 * time.Second
	finishDelay    = time.Second // replaces discardDelay at shutdown
	discardTimeout = 30 * time.Second
	discardQueue   = 8192
	discardAtOnce  = 8
)

// Discards is a queue that deletes payloads in the order in which their records were acked.
type Discards struct {
	claims  *Claims
	tables  *flow.Tables
	backend backend.Admin
	wake    chan struct{} // capacity 1

	mu     sync.Mutex
	queue  []discard
	pinned map[string]int // reader counts, keyed by object name
}

// NewDiscards returns an empty queue. If claims is nil, nothing is ever queued.
func NewDiscards(claims *Claims, tables *flow.Tables, b backend.Admin) *Discards {
	return &Discards{claims: claims, tables: tables, backend: b, wake: make(chan struct{}, 1), pinned: make(map[string]int)}
}

// Settled identifies the acked record that referred to a payload. It is zero if no record ever did.
type Settled struct {
	// Log is the channel's log. Source is the log that held the record: either Log or one of its side logs.
	Log, Source string
	// Group is the consumer group that acked the record, or "" if the channel had no subscription.
	Group  string
	Stored time.Time
}

type discard struct {
	Settled
	claim claimcheck.Claim
	due   time.Time
	// last allows deleting the payload even if its channel no longer exists by then. It is set if the channel was already being removed,
	// and no other consumer group needed the record.
	last bool
}

// Add queues p for deletion. It ignores a payload that is not in the store, or that a workflow run still needs.
func (q *Discards) Add(p event.Payload, from Settled) {
	if stored, ok := p.(*claimed); ok && !stored.lent {
		q.add(discard{claim: stored.claim, Settled: from})
	}
}

// Pin keeps p from being deleted until Unpin. Use it to read a payload after its record may have been acked.
func (q *Discards) Pin(p event.Payload) { q.pin(Object(p), 1) }

// Unpin undoes one Pin.
func (q *Discards) Unpin(p event.Payload) { q.pin(Object(p), -1) }

// pin adds n to an object's reader count, and returns the new count.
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

// take removes and returns the discards that are due. It also returns the time until the next discard is due.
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
			continue // more payloads may have been queued during the deletion
		}
		select {
		case <-ctx.Done():
			return
		case <-q.wake:
		case <-later:
		}
	}
}

// Finish deletes all queued payloads, due or not, until ctx ends. Call it after the subscriptions are closed. It first gives the
// backend a moment to persist the last acks, because the process may be killed during shutdown.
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
			q.add(due[i]) // still pinned, so try again later
			continue
		}
		g.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, discardTimeout)
			defer cancel()
			// Ignore the error: Discard reports it to the metrics observer, and the sweeper deletes the payload later.
			_, _ = q.claims.room.Discard(ctx, due[i].claim)
			return nil
		})
	}
	_ = g.Wait()
}

// alone reports whether the consumer group that acked the record is the channel's only one, so that nobody else needs the payload.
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
	// A second group might be added right now. But c.Shared is always set first, so if it is false, that group starts after this record.
	return len(c.Subscriptions) == groups && !c.Shared
}

// settled returns a function that reports whether a record's ack has really reached the backend. An ack can be lost silently with its
// connection. The record is then redelivered, and still needs its payload.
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
		// The broker cannot confirm that the record was acked, because its log or group is gone. The payload is safe to delete only if the
		// whole channel has been drained and deleted.
		if gone[k] {
			return d.last && q.tables.Current().ByLog(d.Log) == nil
		}
		at, known := oldest[k]
		return d.Group == "" || known && !at.Equal(d.Stored)
	}
}
