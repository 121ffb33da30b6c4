package budget

import (
	"context"
	"sync/atomic"
	"time"
)

// Upload is the part of a Budget that a request holds while its body is received and stored. A network failure can leave
// thousands of uploads half-finished, so two extra rules apply:
//
//   - The uploads of one namespace may together take three quarters of the memory that others are not using. The rest stays free
//     for other namespaces. If a namespace has only one upload, that upload may take all free memory.
//   - If others are waiting for memory, an upload whose client has been silent for Patience is evicted with Holder.GiveWay.
//
// Call Begin first and End last. The Upload must not be copied in between.
type Upload struct {
	// Holder reads the request body, and is interrupted if the upload is evicted.
	Holder Holder
	// Patience is how long the client may stall while others are waiting for memory.
	Patience time.Duration

	budget *Budget
	of     *uploads
	held   int64
	// clientSince is when the upload began waiting for data from its client, as a Budget.clock time. Two values are special: 0 for not
	// waiting, and gaveWay for evicted.
	clientSince atomic.Int64
	prev, next  *Upload
}

// Holder is the code that reads an Upload's request body. The Budget interrupts it to evict a stalled upload.
type Holder interface {
	// GiveWay immediately interrupts the read from the client. It may be called from any goroutine, and must not call the Budget.
	GiveWay()
}

const gaveWay = -1

// share limits the uploads of one namespace, so that they cannot take the whole budget. For every 3 bytes that they hold, 1 byte must stay
// free. So one namespace can take three quarters of the budget, a second three quarters of the rest, and so on.
const share = 3

// stallPollInterval is how often a waiter checks for stalled uploads.
const stallPollInterval = time.Second

// uploads lists the uploads of one namespace.
type uploads struct {
	queue

	held        int64
	first, last *Upload // linked list, oldest first
	// nextCheck is the earliest time at which another upload can count as stalled.
	nextCheck int64
}

// Begin starts an upload in a namespace, and tries to take n bytes. The client's silence is measured from "now". If Begin returns false,
// the caller can wait for the bytes with WaitForRoom.
func (u *Upload) Begin(b *Budget, namespace string, now time.Time, n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	u.budget, u.of = b, b.uploadsOf(namespace)
	u.clientSince.Store(b.clock(now))
	u.of.enter(u)
	return u.take(n)
}

// Take tries to take n more bytes without waiting.
func (u *Upload) Take(n int64) bool {
	u.budget.mu.Lock()
	defer u.budget.mu.Unlock()
	return u.take(n)
}

func (u *Upload) take(n int64) bool {
	b := u.budget
	if b.nextWaits || len(u.of.waiters) > 0 || u.beyondShare(n) || !b.fits(n) {
		return false
	}
	b.used += n
	u.hold(n)
	return true
}

func (u *Upload) hold(n int64) {
	u.held += n
	u.of.held += n
}

// WaitForRoom waits for n more bytes. If ctx ends first, it takes nothing and returns the context's error.
func (u *Upload) WaitForRoom(ctx context.Context, n int64) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	u.WaitsForClient(time.Time{}) // stop the stall timer: the client is not to blame while u waits for memory
	u.budget.mu.Lock()
	err := u.budget.queueUp(ctx, &u.of.queue, &waiter{n: n, upload: u, granted: make(chan struct{})})
	u.WaitsForClient(time.Now())
	return err
}

// beyondShare reports whether n more bytes would put u's namespace over its limit for uploads (see share). The limit applies only while
// other uploads of the namespace hold memory too.
func (u *Upload) beyondShare(n int64) bool {
	b := u.budget
	return u.of.held > u.held && u.of.held+n > share*(b.total-b.used-n)
}

// WaitsForClient records when u began waiting for its client; the zero time means that it is not waiting. It returns false if u
// has been evicted and must stop.
func (u *Upload) WaitsForClient(since time.Time) bool {
	var at int64
	if !since.IsZero() {
		at = u.budget.clock(since)
	}
	if u.clientSince.Swap(at) != gaveWay {
		return true
	}
	u.clientSince.Store(gaveWay)
	return false
}

// End releases all of u's bytes.
func (u *Upload) End() {
	b := u.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	u.of.leave(u)
	u.of.held -= u.held
	b.used -= u.held
	u.held = 0
	b.grant()
}

func (s *uploads) enter(u *Upload) {
	if u.prev = s.last; u.prev != nil {
		u.prev.next = u
	} else {
		s.first = u
	}
	s.last = u
}

func (s *uploads) leave(u *Upload) {
	if u.next != nil {
		u.next.prev = u.prev
	} else {
		s.last = u.prev
	}
	if u.prev != nil {
		u.prev.next = u.next
	} else {
		s.first = u.next
	}
	u.prev, u.next = nil, nil
}

// clock converts t to nanoseconds since the Budget was created, at least 1. Changes of the system's clock do not affect it.
func (b *Budget) clock(t time.Time) int64 { return max(1, int64(t.Sub(b.made))) }

// uploadsOf returns the uploads of a namespace. It caches the last result, as consecutive calls usually name the same one.
func (b *Budget) uploadsOf(namespace string) *uploads {
	if b.last != nil && b.last.namespace == namespace {
		return b.last
	}
	u := b.uploads[namespace]
	if u == nil {
		b.forget()
		u = &uploads{queue: queue{namespace: namespace}}
		b.uploads[namespace] = u
	}
	b.last = u
	return u
}

// forget removes idle namespaces from b.uploads once the map has grown large.
func (b *Budget) forget() {
	if len(b.uploads) < b.pruneAt {
		return
	}
	for namespace, u := range b.uploads {
		if u.first == nil {
			delete(b.uploads, namespace)
		}
	}
	b.last = nil
	b.pruneAt = max(minPruneAt, 2*len(b.uploads))
}

// minPruneAt is the number of namespaces below which idle ones are never removed.
const minPruneAt = 64

// makeRoom evicts stalled uploads to free memory for w. It normally evicts from the namespace whose uploads use the most memory. But if w
// is blocked by its own namespace's limit for uploads, it evicts from that namespace.
func (b *Budget) makeRoom(w *waiter) {
	if w.done {
		return
	}
	var from *uploads
	if w.upload != nil && w.upload.beyondShare(w.n) {
		from = w.upload.of
	} else {
		for _, u := range b.uploads {
			if from == nil || u.held > from.held {
				from = u
			}
		}
	}
	if from != nil {
		from.giveWay(w.n, b.clock(time.Now()))
	}
}

// giveWay evicts stalled uploads, oldest first, until that frees n bytes or no stalled upload is left.
func (s *uploads) giveWay(n, now int64) {
	if now < s.nextCheck {
		return
	}
	next := now + int64(stallPollInterval)
	for u := s.first; u != nil && n > 0; u = u.next {
		since := u.clientSince.Load()
		if since <= 0 {
			continue
		}
		if end := since + int64(u.Patience); now < end {
			next = min(next, end)
			continue
		}
		if u.clientSince.CompareAndSwap(since, gaveWay) {
			u.Holder.GiveWay()
			n -= u.held
		}
	}
	if n > 0 {
		s.nextCheck = next
	}
}
