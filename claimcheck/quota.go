package claimcheck

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// The payloads of one namespace may take as many bytes as are still free in the store, or as many
// as SetQuota says. Ingress calls Room before it stores an event. Store itself ignores the quota,
// because the answers of steps must get through; it stops only at the share, see share.go.
//
//	every 5 s: is more in use than free? --no--> any number is allowed
//	                  |yes
//	                  v
//	        list: bytes per namespace --> Room, which adds payloads stored since
const (
	// quotaInterval is how often the free space is looked at. That also happens once an eighth
	// (quotaStep) of the free space has been used.
	quotaInterval = 5 * time.Second
	quotaStep     = 8
	// After a listing comes a pause quotaShare times as long as the listing took, at most quotaPause.
	quotaShare = 20
	quotaPause = 10 * time.Minute
	// quotaList is how long a listing is used while nothing is stored and nobody has too much.
	quotaList = time.Minute
)

// Spacious is a Store that knows how much room there is.
type Spacious interface {
	// Space returns the used and the free bytes of the volume or account that holds the objects.
	// Other data there counts as used.
	Space(ctx context.Context) (used, free int64, err error)
}

// QuotaError says that the payloads of a namespace have used up its quota. It wraps ErrFull:
// others go on.
type QuotaError struct {
	Namespace string
	// Used is roughly how many bytes the namespace stores, and Quota how many it may.
	Used, Quota int64
}

func (e *QuotaError) Error() string {
	return fmt.Sprintf("the payloads of namespace %s have %d bytes, and may have %d: %v", e.Namespace, e.Used, e.Quota, ErrFull)
}

func (e *QuotaError) Unwrap() error { return ErrFull }

// usage is this process's view of the space that namespaces use.
type usage struct {
	wake chan struct{} // capacity 1: check at once

	mu       sync.Mutex
	watched  bool
	quota    int64            // SetQuota's
	uses     map[string]int64 // by namespace; nil, as a rule: any number is allowed
	arriving map[string]int64 // what the open Meters have read, by namespace
	limit    int64            // of each
	free     int64            // as it was seen last
	stored   int64            // since then
	changed  bool             // something was stored or deleted since the last list began
	listed   time.Time

	alone    func() bool      // nil: there are no shares, as the store has no size or the quota is off
	capacity int64            // the value of written at which the store is full
	balance  int64            // all that this process has stored, less what it has deleted
	added    map[string]int64 // the same since the last look, by namespace
	writing  budget.Usage     // bytes of the puts under way
}

// SetQuota says how many bytes the payloads of each namespace may have. 0: as many as are still
// free, if the store is Spacious; negative: any number. It holds while Watch runs.
func (r *Checkroom) SetQuota(bytes int64) {
	u := &r.usage
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.quota != bytes {
		u.quota = bytes
		u.again()
	}
}

// Room returns nil if there is room for a payload from outside; length is negative if it is not
// known. Else it is a QuotaError.
func (r *Checkroom) Room(namespace string, length int64) error {
	u := &r.usage
	u.mu.Lock()
	defer u.mu.Unlock()
	if used := u.uses[namespace]; u.uses != nil && used+max(1, length) > u.limit {
		return &QuotaError{Namespace: namespace, Used: used, Quota: max(0, u.limit)}
	}
	return nil
}

// RoomForAnswers is Room for the answers of flows, which may fill only half of the quota: the rest is for events.
func (r *Checkroom) RoomForAnswers(namespace string) error {
	u := &r.usage
	u.mu.Lock()
	defer u.mu.Unlock()
	if used := u.uses[namespace]; u.uses != nil && used >= u.limit/2 {
		return &QuotaError{Namespace: namespace, Used: used, Quota: max(0, u.limit/2)}
	}
	return nil
}

// Free returns about how many bytes the current store has left; math.MaxInt64 if that is not known.
func (r *Checkroom) Free() int64 {
	u := &r.usage
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.listed.IsZero() || u.free == math.MaxInt64 {
		return math.MaxInt64
	}
	return u.free - u.stored
}

// Exceeded returns the namespaces that have used up their quota.
func (r *Checkroom) Exceeded() (all []*QuotaError) {
	u := &r.usage
	u.mu.Lock()
	defer u.mu.Unlock()
	for namespace, used := range u.uses {
		if used >= u.limit {
			all = append(all, &QuotaError{Namespace: namespace, Used: used, Quota: max(0, u.limit)})
		}
	}
	return all
}

// Watch keeps track of how much each namespace has, until ctx ends. alone reports whether there is
// only one namespace, which may use all space; any goroutine may call it. A second call meanwhile returns at once.
func (r *Checkroom) Watch(ctx context.Context, alone func() bool) {
	u := &r.usage
	u.mu.Lock()
	again := u.watched
	u.watched = true
	u.mu.Unlock()
	if again {
		return
	}
	defer func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.watched, u.uses, u.alone = false, nil, nil
	}()
	for {
		start := time.Now()
		if err := r.look(ctx, alone); err != nil && ctx.Err() == nil {
			r.notify.Failed(OpQuota, err) // the previous result stays in force
		}
		if !sleep.For(ctx, min(quotaShare*time.Since(start), quotaPause)) || !pause(ctx, quotaInterval, u.wake) {
			return
		}
	}
}

// pause waits for d, or until it is woken; false: ctx has ended.
func pause(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-wake:
	case <-t.C:
	}
	return true
}

// look measures each namespace's usage, if a namespace may be over its quota.
func (r *Checkroom) look(ctx context.Context, alone func() bool) error {
	u := &r.usage
	rooms := r.rooms.Load()
	store := rooms.stores[rooms.current]
	u.mu.Lock()
	limit, written := u.quota, u.written()
	u.mu.Unlock()
	used, free := int64(0), int64(math.MaxInt64)
	if s, ok := store.(Spacious); ok {
		if taken, left, err := s.Space(ctx); err == nil {
			used, free = taken, left
		} else if limit == 0 {
			return err
		}
	}
	alone = sync.OnceValue(alone) // It may have to look at every channel.
	u.mu.Lock()
	if u.alone = nil; limit >= 0 && free < math.MaxInt64/2 {
		u.alone, u.capacity = alone, free+written
	}
	u.mu.Unlock()
	if limit == 0 {
		if limit = free; used <= free || alone() {
			limit = -1
		}
	}
	if limit >= 0 && !u.known(limit, free) {
		uses, err := addUp(ctx, store)
		if err != nil {
			return err
		}
		u.set(uses, limit, free)
	}
	if limit < 0 {
		u.set(nil, limit, free)
	}
	return nil
}

// addUp lists a store and returns the bytes of each namespace.
func addUp(ctx context.Context, s Store) (map[string]int64, error) {
	uses := make(map[string]int64)
	for o, err := range s.List(ctx, "") {
		if err != nil {
			return nil, err
		}
		if namespace, ok := namespaceOf(o.Name); ok && !o.Partial {
			uses[namespace] += o.Size
		}
	}
	return uses, nil
}

// known reports whether the last listing can still be used, with a new limit. If not, the caller
// lists again. That listing may miss payloads stored meanwhile, but these set changed, so that one
// more follows.
func (u *usage) known(limit, free int64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	changed := u.changed
	u.changed = false
	if u.uses == nil || changed || time.Since(u.listed) > quotaList {
		return false
	}
	for _, used := range u.uses {
		if used >= limit {
			return false
		}
	}
	u.limit, u.free, u.stored = limit, free, 0
	return true
}

func (u *usage) set(uses map[string]int64, limit, free int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.uses, u.limit, u.free, u.stored = uses, limit, free, 0
	u.listed = time.Now()
	clear(u.added)
}

// add counts stored bytes, or deleted bytes if negative.
func (u *usage) add(namespace string, bytes int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.changed = true
	u.balance += bytes
	u.added[namespace] += bytes
	if u.uses != nil {
		u.uses[namespace] = max(0, u.uses[namespace]+bytes)
	}
	if u.stored += bytes; u.stored > u.free/quotaStep {
		u.again()
	}
}

// again wakes Watch. It is called with u.mu held.
func (u *usage) again() {
	select {
	case u.wake <- struct{}{}:
	default:
	}
}
