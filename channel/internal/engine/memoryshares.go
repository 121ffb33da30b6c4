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

// This file limits the memory of work that grows after it has started, such as workflow runs. Each run has a MemoryHolder, and may
// take more memory without waiting if, afterwards,
//
//   - its step uses no more memory than remains free,
//   - its namespace uses no more than three times what remains free, so that one step cannot starve its neighbours, and
//   - the Budget is not exceeded.
//
// These three limits are called shares. A run keeps its memory while it waits for more, so runs could deadlock. To prevent that, the
// largest waiting run may exceed a limit once the runs that are not waiting hold little memory. It stays the largest, so it can keep
// growing and finish while the others wait.
//
// The largest run may even exceed the whole Budget. An eighth of the Budget still stays available for other purposes. Namespaces that
// use little memory may also keep growing, until all runs together use 1.5 times the Budget. The largest run can take that much alone, so
// beyond it these namespaces have a reserve: a quarter of the Budget.

// MemoryShares tracks the memory use of all steps and namespaces. Create it with NewMemoryShares.
type MemoryShares struct {
	budget *budget.Budget
	total  atomic.Int64 // all.held, to be read without the lock

	mu      sync.Mutex
	all     memoryShare
	taken   int64                      // the part of all.held that is charged to the Budget
	reserve int64                      // the part of all.held that comes from the reserve
	byName  map[shareName]*memoryShare // a share is listed only while some MemoryHolder uses it
	waiters []*shareWaiter
	passing *MemoryHolder // the holder that is currently allowed one allocation of unknown size beyond its share
	poll    *time.Timer   // set while there are waiters, because the Budget does not signal releases
}

// shareName identifies a share. step is empty for a namespace's share.
type shareName struct{ namespace, step string }

type memoryShare struct {
	name    shareName
	times   int64 // the share's limit, as a multiple of the free bytes; 0 means unlimited
	held    int64
	waiting int64 // the part of held that belongs to waiting holders
	members int
	blocked bool // set during grant if a larger holder is still waiting for this share
}

// shareWaiter is a Grow call that is blocked, waiting for n bytes.
type shareWaiter struct {
	*MemoryHolder
	n       int64
	granted chan struct{}
}

const (
	// guaranteedShare is how many bytes a step or a namespace may always hold, even if no memory is free.
	guaranteedShare = 4 << 20

	namespaceShareFactor = 3
	sharePollInterval    = 50 * time.Millisecond
)

func NewMemoryShares(b *budget.Budget) *MemoryShares {
	return &MemoryShares{budget: b, byName: make(map[shareName]*memoryShare)}
}

// heldBy returns the total bytes held for a step.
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

// Waiting returns the number of blocked Grow calls.
func (s *MemoryShares) Waiting() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.waiters)
}

// MemoryHolder accounts for the memory of one consumer, such as a workflow run, against its step's and namespace's limits. Set its fields
// before first use. When done, release all bytes by passing a negative number to Grown. It is safe for concurrent use.
type MemoryHolder struct {
	Shares          *MemoryShares
	Namespace, Step string
	// Beside counts the bytes that the step uses outside any MemoryHolder, for example for its records in flight.
	Beside *atomic.Int64

	held    int64
	reserve int64 // the part of held that comes from the reserve
	waits   int
	in      [3]*memoryShare // the step, namespace and global shares; set while holding or waiting
	pass    atomic.Bool     // true while MemoryShares.passing points to this holder
}

// Grow blocks until it has acquired n more bytes. If ctx ends first, it acquires nothing and returns the cause.
//
// If you learn the size only by allocating, call Grow(ctx, 0) for as long as MayGrow returns false. Then allocate, and report the size with
// Grown.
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
		return nil // the bytes were granted just as ctx ended, so the caller owns them
	}
	s.waiters = slices.Delete(s.waiters, i, i+1)
	h.change(0, -1)
	s.grant()
	return context.Cause(ctx)
}

// MayGrow reports whether h may take more memory now. Use it before an allocation of unknown size, and then report the size with Grown.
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

// Grown accounts for n bytes that are already allocated. A negative n releases bytes.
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

// fits reports whether n more bytes stay within the given memory limit: the step's, the namespace's or the global one.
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

// isModest reports whether n more bytes fit in the memory that each namespace is guaranteed. The guarantee lapses once total use would
// exceed 1.5 times the Budget, and the reserve is used up too.
func (h *MemoryHolder) isModest(n int64) bool {
	s := h.Shares
	if of := s.byName[shareName{namespace: h.Namespace}]; of != nil {
		n += of.held
	}
	return n <= guaranteedShare && (s.all.held+n <= s.ceiling() || s.reserve+n <= s.budget.Total()/4)
}

// ceiling is the total use beyond which modest namespaces draw on the reserve.
func (s *MemoryShares) ceiling() int64 { return s.budget.Total() / 2 * 3 }

// chargeReserve is called before h's bytes change. The reserve is the last memory that h gives back. h.Shares.mu must be held.
func (h *MemoryHolder) chargeReserve(bytes int64) {
	s, drawn := h.Shares, min(h.reserve, h.held+bytes)
	if namespace := h.in[1]; bytes > 0 && namespace.held <= guaranteedShare && s.all.held > s.ceiling() {
		drawn += bytes
	}
	s.reserve, h.reserve = s.reserve+drawn-h.reserve, drawn
}

// free returns how many bytes are really free, which may be negative. The Budget's own figure can be too high, because we reserve at most
// 7/8 of the Budget, however much the MemoryHolders use.
func (s *MemoryShares) free() int64 { return s.budget.Free() - (s.all.held - s.taken) }

// change adjusts h's byte count and its number of blocked Grow calls. h.Shares.mu must be held.
func (h *MemoryHolder) change(bytes int64, waits int) {
	s := h.Shares
	if h.in[0] == nil {
		h.in = [...]*memoryShare{s.join(shareName{h.Namespace, h.Step}, 1), s.join(shareName{namespace: h.Namespace}, namespaceShareFactor), &s.all}
	}
	h.chargeReserve(bytes)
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

// grant unblocks every Grow call that may proceed, starting with the callers that already hold the most memory. s.mu must be held.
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

// admit reports whether w may proceed now.
func (s *MemoryShares) admit(w *shareWaiter, free int64) bool {
	beyond, waits := false, false
	for _, of := range w.in {
		// The request must fit three limits: the step's (w.in[0]), the namespace's and the global one. It also has to queue if an earlier
		// request of the same step is still blocked.
		if queued := of.blocked && of == w.in[0]; !queued && w.fits(of, w.n, free) {
			continue
		}
		beyond = true
		if atWork := of.held - of.waiting; of.blocked || s.passing != nil || atWork > max(guaranteedShare, of.times*free/2) {
			w.in[0].blocked, of.blocked, waits = true, true, true
			break // leave the wider shares unblocked, so that a step at its own limit does not stall other steps
		}
	}
	if beyond && !waits && w.n == 0 {
		s.passing = w.MemoryHolder
		w.pass.Store(true)
	}
	return !waits
}
