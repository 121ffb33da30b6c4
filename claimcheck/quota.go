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

// Each namespace has a quota of payload bytes (SetQuota). By default, it may use as many bytes as the store still has free.
//
// Ingress checks the quota with Checkroom.Room before it accepts an event. Checkroom.Store does not check it, so the answers of steps can
// still be stored when the quota is used up. They fall under a separate limit: see share.go.
//
//	every 5 s: is the store more than half full? --no--> the default quota limits no namespace
//	                  |yes
//	                  v
//	list the store, and add up each namespace's bytes --> Room checks these totals, plus the payloads stored since
const (
	// Free space is checked every quotaInterval, or sooner if new payloads have used up 1/quotaStep of the space that was free.
	quotaInterval = 5 * time.Second
	quotaStep     = 8
	// Listing a large store is slow. So after each check, Watch pauses quotaShare times as long as the check took, up to quotaPause.
	quotaShare = 20
	quotaPause = 10 * time.Minute
	// quotaList is the maximum age of a cached store listing. A put, a delete or an exceeded quota invalidates it earlier.
	quotaList = time.Minute
)

// Spacious is a Store that can report its used and free space.
type Spacious interface {
	// Space returns the used and the free bytes of the volume or account that holds the objects.
	// Other data there counts as used.
	Space(ctx context.Context) (used, free int64, err error)
}

// QuotaError reports that a namespace has used up its payload quota. It wraps ErrFull. Other namespaces are not affected.
type QuotaError struct {
	Namespace string
	// Used is roughly how many bytes the namespace stores, and Quota is its limit in bytes.
	Used, Quota int64
}

func (e *QuotaError) Error() string {
	return fmt.Sprintf("the payloads of namespace %s have %d bytes, and may have %d: %v", e.Namespace, e.Used, e.Quota, ErrFull)
}

func (e *QuotaError) Unwrap() error { return ErrFull }

// usage is this process's view of the space that namespaces use.
type usage struct {
	wake chan struct{} // capacity 1; makes Watch check immediately

	mu       sync.Mutex
	watched  bool
	quota    int64            // the value passed to SetQuota
	uses     map[string]int64 // bytes stored per namespace; nil while no limit applies, which is usual
	arriving map[string]int64 // bytes read by open Meters, per namespace
	limit    int64            // bytes allowed per namespace
	free     int64            // free bytes at the last check
	stored   int64            // bytes stored since the last check
	changed  bool             // whether anything was stored or deleted since the last listing began
	listed   time.Time

	// alone reports whether only one namespace exists, which may then fill the store. It is nil if the store is unbounded or quotas are
	// off.
	alone    func() bool
	capacity int64            // the store is full when written() reaches this value
	margin   int64            // bytes that waiting payloads leave free
	balance  int64            // bytes stored minus bytes deleted by this process
	added    map[string]int64 // change in balance since the last check, per namespace
	writing  budget.Usage     // bytes of the puts in flight
	waiting  budget.Usage     // number of the puts that wait for room
}

// SetQuota limits the payload bytes of each namespace, while Watch runs. A negative value means no limit. Zero uses the store's free space
// as the limit, if the store can report it (see Spacious).
func (r *Checkroom) SetQuota(bytes int64) {
	u := &r.usage
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.quota != bytes {
		u.quota = bytes
		u.wakeWatcher()
	}
}

// Room returns a QuotaError if an incoming payload does not fit in the namespace's quota. length is negative if unknown.
func (r *Checkroom) Room(namespace string, length int64) error {
	u := &r.usage
	u.mu.Lock()
	defer u.mu.Unlock()
	if used := u.uses[namespace]; u.uses != nil && used+max(1, length) > u.limit {
		return &QuotaError{Namespace: namespace, Used: used, Quota: max(0, u.limit)}
	}
	return nil
}

// RoomForAnswers checks whether the namespace may store another answer for a sender that waits for a flow's result. It returns a QuotaError
// once the namespace has used half of its quota. The other half is reserved for incoming events.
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

// Watch measures each namespace's storage use until ctx ends, so that quotas can be enforced. If Watch is already running, it returns at
// once.
//
// If only one namespace exists, it may fill the whole store. alone() reports whether that is so, and must be safe for concurrent use.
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
		if err := r.refreshUsage(ctx, alone); err != nil && ctx.Err() == nil {
			r.notify.Failed(OpQuota, err) // only report the error, and keep using the previous usage figures
		}
		if !sleep.For(ctx, min(quotaShare*time.Since(start), quotaPause)) || !pause(ctx, quotaInterval, u.wake) {
			return
		}
	}
}

// pause waits for d or for a signal on wake. It returns false if ctx ends first.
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

// refreshUsage checks the free space, and measures each namespace's usage if any may be over its quota.
func (r *Checkroom) refreshUsage(ctx context.Context, alone func() bool) error {
	u := &r.usage
	storage := r.storage.Load()
	store := storage.stores[storage.current]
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
	alone = sync.OnceValue(alone) // evaluate this callback at most once per refresh, because it may scan every channel
	u.mu.Lock()
	if u.alone = nil; limit >= 0 && free < math.MaxInt64/2 {
		u.alone, u.capacity = alone, free+min(written, u.written()) // a payload that was deleted meanwhile must not count as free twice
		u.margin = min((used+free)/marginShare, maxMargin)
	}
	u.mu.Unlock()
	if limit == 0 {
		if limit = free; used <= free || alone() {
			limit = -1
		}
	}
	if limit >= 0 && !u.reuseListing(limit, free) {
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

// reuseListing reports whether the namespace totals from the last listing of the store are still valid. If so, it records the new limit.
// Otherwise the caller must list the store again.
func (u *usage) reuseListing(limit, free int64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	// Clear the flag before the caller lists the store. A put during that listing sets it again, and so forces another listing.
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
		u.wakeWatcher()
	}
}

// wakeWatcher wakes Watch. The caller must hold u.mu.
func (u *usage) wakeWatcher() {
	select {
	case u.wake <- struct{}{}:
	default:
	}
}
