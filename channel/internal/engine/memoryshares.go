package engine

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// This file divides a Budget among holders that grow after they were let in, as the runs of workflows do. A holder
// waits before it grows, unless afterwards
//
//   - its step holds no more than is left free,
//   - its namespace holds no more than three times that, so that a step leaves room for its neighbours, and
//   - the Budget is not exceeded.
//
// Holders give nothing back while they wait, so they could wait for each other for ever. Therefore the waiter that holds
// most goes beyond a share as soon as those that do not wait hold little of it. As it is always the largest, it goes on to
// its end, and the others do not grow meanwhile.
//
// That one may take more than the whole Budget has. Still an eighth is left to all who are no holders, and a namespace that
// holds little goes on until the holders have half as much again as the Budget.

// MemoryShares are those of all steps and namespaces. Make them with NewMemoryShares.
type MemoryShares struct {
	budget *budget.Budget
	total  atomic.Int64 // all.held, to be read without the lock

	mu      sync.Mutex
	all     memoryShare
	taken   int64                      // of all.held, from the Budget
	byName  map[shareName]*memoryShare // while they have members
	waiters []*shareWaiter
	passing *MemoryHolder // may grow once beyond its share, by an amount that is not known yet
	poll    *time.Timer   // set while there are waiters: the Budget does not tell when others give bytes back
}

// shareName has no step for the share of a namespace.
type shareName struct{ namespace, step string }

type memoryShare struct {
	name    shareName
	times   int64 // it may hold so many times the free bytes; 0: any amount
	held    int64
	waiting int64 // of held, by holders that wait
	members int
	blocked bool // while the waiters are gone through: a larger one still waits for this share
}

// shareWaiter is a MemoryHolder that waits.
type shareWaiter struct {
	*MemoryHolder
	n       int64
	granted chan struct{}
}

const (
	// guaranteedShare is how much a step or a namespace may hold however little is free.
	guaranteedShare = 4 << 20

	namespaceShareFactor = 3
	sharePollInterval    = 50 * time.Millisecond
)

// NewMemoryShares makes the MemoryShares of a Budget.
func NewMemoryShares(b *budget.Budget) *MemoryShares {
	return &MemoryShares{budget: b, byName: make(map[shareName]*memoryShare)}
}

// heldBy returns the bytes that the holders of a step have.
func (s *MemoryShares) heldBy(namespace, step string) int64 {
	if s.total.Load() == 0 {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if of := s.byName[shareName{namespace, step}]; of != nil {
		return of.held
	}
	return 0
}

// Waiting returns how many wait to grow.
func (s *MemoryShares) Waiting() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.waiters)
}

// MemoryHolder has bytes of a step's share. Set its fields before its first use, and give all bytes back in the end. Its methods
// may be called from any goroutine.
type MemoryHolder struct {
	Shares          *MemoryShares
	Namespace, Step string
	// Beside counts the bytes of the Budget that the step holds otherwise.
	Beside *atomic.Int64

	held  int64
	waits int
	in    [3]*memoryShare // the step's, the namespace's and that of all; set while it holds or waits
	pass  atomic.Bool     // it is MemoryShares.passing
}

// Grow waits for n more bytes. An error is the context's, and nothing was taken.
//
// A holder that cannot know n beforehand calls Grow with 0 until MayGrow is true, then grows, and then calls Grown.
func (h *MemoryHolder) Grow(ctx context.Context, n int64) error {
	s, w := h.Shares, &shareWaiter{MemoryHolder: h, n: n, granted: make(chan struct{})}
	s.mu.Lock()
	h.change(0, 1)
	s.waiters = append(s.waiters, w)
	s.grant()
	s.mu.Unlock()
	select {
	case <-w.granted:
		return nil
	case <-ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.waiters, w)
	if i < 0 {
		return nil // granted at the same moment: it is the caller's
	}
	s.waiters = slices.Delete(s.waiters, i, i+1)
	h.change(0, -1)
	s.grant()
	return context.Cause(ctx)
}

// MayGrow reports whether the holder may grow now, by an amount that Grown will tell.
func (h *MemoryHolder) MayGrow() bool {
	s := h.Shares
	if s.total.Load() <= guaranteedShare || h.pass.Load() {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	free := s.free()
	for _, of := range [...]*memoryShare{s.byName[shareName{h.Namespace, h.Step}], s.byName[shareName{namespace: h.Namespace}], &s.all} {
		if of != nil && !h.fits(of, 0, free) {
			return false
		}
	}
	return true
}

// Grown counts n bytes that are in memory already, or with a negative n gives bytes back.
func (h *MemoryHolder) Grown(n int64) {
	if n == 0 && !h.pass.Load() {
		return
	}
	s := h.Shares
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.pass.Swap(false) {
		s.passing = nil
	}
	h.change(n, 0)
	s.grant()
}

// fits reports whether a share has room for n more bytes.
func (h *MemoryHolder) fits(of *memoryShare, n, free int64) bool {
	switch held := of.held + n; {
	case held <= guaranteedShare:
		return true
	case of.times == 0:
		return n <= free || h.isModest(n)
	default:
		return held+h.Beside.Load() <= of.times*(free-n)
	}
}

// isModest reports whether the holder's namespace holds little with n more bytes, and the Budget is not exceeded by far.
func (h *MemoryHolder) isModest(n int64) bool {
	s := h.Shares
	if of := s.byName[shareName{namespace: h.Namespace}]; of != nil {
		n += of.held
	}
	return n <= guaranteedShare && s.all.held+n <= s.budget.Total()/2*3
}

// free returns what the Budget would have left if all that is held were taken from it.
func (s *MemoryShares) free() int64 { return s.budget.Free() - (s.all.held - s.taken) }

// change adds to the bytes of h, and to the number of its calls that wait. It is called with the lock held.
func (h *MemoryHolder) change(bytes int64, waits int) {
	s := h.Shares
	if h.in[0] == nil {
		h.in = [...]*memoryShare{s.join(shareName{h.Namespace, h.Step}, 1), s.join(shareName{namespace: h.Namespace}, namespaceShareFactor), &s.all}
	}
	before := h.waiting()
	h.held, h.waits = h.held+bytes, h.waits+waits
	for _, of := range h.in {
		of.held, of.waiting = of.held+bytes, of.waiting+h.waiting()-before
	}
	s.total.Store(s.all.held)
	more := min(s.all.held, s.budget.Total()/8*7) - s.taken
	if s.taken += more; more > 0 {
		s.budget.Force(more)
	} else if more < 0 {
		s.budget.Release(-more)
	}
	if h.held == 0 && h.waits == 0 {
		s.leave(h.in[0])
		s.leave(h.in[1])
		clear(h.in[:])
	}
}

func (h *MemoryHolder) waiting() int64 {
	if h.waits > 0 {
		return h.held
	}
	return 0
}

func (s *MemoryShares) join(name shareName, times int64) *memoryShare {
	of := s.byName[name]
	if of == nil {
		of = &memoryShare{name: name, times: times}
		s.byName[name] = of
	}
	of.members++
	return of
}

func (s *MemoryShares) leave(of *memoryShare) {
	if of.members--; of.members == 0 {
		delete(s.byName, of.name)
	}
}

// grant lets all waiters go on that may, the largest first. It is called with the lock held.
func (s *MemoryShares) grant() {
	if len(s.waiters) == 0 {
		return
	}
	slices.SortStableFunc(s.waiters, func(a, b *shareWaiter) int { return cmp.Compare(b.held, a.held) })
	for _, w := range s.waiters {
		for _, of := range w.in {
			of.blocked = false
		}
	}
	free := s.free()
	s.waiters = slices.DeleteFunc(s.waiters, func(w *shareWaiter) bool {
		if !s.admit(w, free) {
			return false
		}
		free -= w.n
		w.change(w.n, -1)
		close(w.granted)
		return true
	})
	if len(s.waiters) > 0 && s.poll == nil {
		s.poll = time.AfterFunc(sharePollInterval, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.poll = nil
			s.grant()
		})
	}
}

// admit reports whether w goes on now.
func (s *MemoryShares) admit(w *shareWaiter, free int64) bool {
	beyond, waits := false, false
	for _, of := range w.in {
		if queued := of.blocked && of == w.in[0]; !queued && w.fits(of, w.n, free) { // only its own step waits behind a large one
			continue
		}
		beyond = true
		if atWork := of.held - of.waiting; of.blocked || s.passing != nil || atWork > max(guaranteedShare, of.times*free/2) {
			w.in[0].blocked, of.blocked, waits = true, true, true
			break // a step that is at its own limit holds up nobody else
		}
	}
	if beyond && !waits && w.n == 0 {
		s.passing = w.MemoryHolder
		w.pass.Store(true)
	}
	return !waits
}
