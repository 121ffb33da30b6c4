package budget

import (
	"context"
	"sync/atomic"
	"time"
)

// Upload is the part of a Budget that a request holds while its client sends data, until that is
// stored. A broken network can leave thousands of them half-finished, so they have two more rules:
//
//   - The uploads of one namespace together take at most three times as many bytes as they leave
//     free, so that there is room for another namespace. A single upload may take all free memory.
//   - An upload whose client has sent nothing for Patience is ended by Holder.GiveWay if somebody
//     waits for memory.
//
// Begin it, and End it. It must not be copied in between.
type Upload struct {
	// Holder reads the data.
	Holder Holder
	// Patience is how long the data may pause when others wait for the memory.
	Patience time.Duration

	budget *Budget
	of     *uploads
	held   int64
	// clientSince is when the Holder began to wait for its client, by Budget.clock. It is 0 while
	// it does not wait, and gaveWay once it must stop.
	clientSince atomic.Int64
	prev, next  *Upload
}

// Holder reads the data of an Upload.
type Holder interface {
	// GiveWay ends the wait for a client, at once and from any goroutine. It must
	// not call the Budget.
	GiveWay()
}

const gaveWay = -1

// share limits the uploads of one namespace to this many times the free bytes. So one namespace
// gets three quarters of the budget, and each further namespace three quarters of the rest.
const share = 3

// again is how often a waiter looks for uploads that have stalled.
const again = time.Second

// uploads lists the uploads of one namespace.
type uploads struct {
	queue

	held        int64
	first, last *Upload // in the order in which they began
	// look is the earliest time at which another upload may count as stalled.
	look int64
}

// Begin has u hold n bytes for a namespace, if they are free; now is when its client was
// last heard of. If it returns false WaitForRoom may still get them.
func (u *Upload) Begin(b *Budget, namespace string, now time.Time, n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	u.budget, u.of = b, b.uploadsOf(namespace)
	u.clientSince.Store(b.clock(now))
	u.of.enter(u)
	return u.take(n)
}

// Take has u hold n bytes more, if they are free.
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

// WaitForRoom waits for n bytes more. An error is the context's, and nothing was taken.
func (u *Upload) WaitForRoom(ctx context.Context, n int64) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	u.WaitsForClient(time.Time{}) // for others, and not for its client
	u.budget.mu.Lock()
	err := u.budget.queueUp(ctx, &u.of.queue, &waiter{n: n, upload: u, granted: make(chan struct{})})
	u.WaitsForClient(time.Now())
	return err
}

// beyondShare reports whether n bytes more are too many for the uploads of u's namespace. An upload
// that is alone there may have all free memory.
func (u *Upload) beyondShare(n int64) bool {
	b := u.budget
	return u.of.held > u.held && u.of.held+n > share*(b.total-b.used-n)
}

// WaitsForClient tells the Budget since when u has waited for its client; zero means that it does not wait.
// It returns false if u has given way and must not go on.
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

// End gives back all of u's bytes.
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

// clock returns a monotonic time, which changes of the system's clock do not affect.
func (b *Budget) clock(t time.Time) int64 { return max(1, int64(t.Sub(b.made))) }

// uploadsOf returns the uploads of a namespace. It is mostly the same one as in the last call.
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

// forget lets go of namespaces without an upload, when there are many.
func (b *Budget) forget() {
	if len(b.uploads) < b.crowd {
		return
	}
	for namespace, u := range b.uploads {
		if u.first == nil {
			delete(b.uploads, namespace)
		}
	}
	b.last = nil
	b.crowd = max(leastCrowd, 2*len(b.uploads))
}

// leastCrowd is for how many namespaces nothing is removed.
const leastCrowd = 64

// makeRoom ends stalled uploads so that w gets memory: in its own namespace if w waits for its
// share, else in the namespace that holds most.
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

// giveWay ends stalled uploads until they have given back n bytes, as far as there are any.
func (s *uploads) giveWay(n, now int64) {
	if now < s.look {
		return
	}
	next := now + int64(again)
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
		s.look = next
	}
}
