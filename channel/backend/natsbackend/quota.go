package natsbackend

import (
	"context"
	"maps"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// By default, a namespace reaches its quota when it uses more bytes than the store has free. It can thus fill at most half of the store,
// which leaves space for the others. If there is only one namespace, it may fill the whole store. SetQuota can set a fixed limit instead.
//
//	every 5 s: is the total usage above the quota? --no--> no namespace can be over its quota
//	                  |yes
//	                  v
//	           compute each namespace's usage --> Room returns an error for the namespaces over their quota
const (
	// quotaTick is how often watchQuotas checks whether usage must be computed.
	quotaTick = 250 * time.Millisecond
	// quotaInterval is how often usage is recomputed when little is being written.
	quotaInterval = 5 * time.Second
	// Computing the usage is costly, so each run is followed by a pause of min(quotaShare * the run's duration, quotaPause).
	quotaShare = 20
	quotaPause = time.Minute
	// Usage is recomputed early when the free space has shrunk by 1/quotaStep since the last computation.
	quotaStep = 8
)

// quota is this process's view of the space that namespaces use.
type quota struct {
	bytes atomic.Int64 // the value passed to SetQuota
	// spent holds the namespaces that are over their quota. It is nil if there are none.
	spent atomic.Pointer[map[string]*backend.QuotaError]
	again atomic.Bool // forces a recheck after a quota change or a reconnect

	// Only the watchQuotas goroutine uses the fields below.
	owners owners
	sizes  map[string]sampled
}

var _ backend.Quoter = (*Backend)(nil)

// SetQuota implements backend.Quoter.
func (b *Backend) SetQuota(bytes int64) {
	if b.quota.bytes.Swap(bytes) != bytes {
		b.quota.again.Store(true)
	}
}

// Exceeded implements backend.Quoter.
func (b *Backend) Exceeded() []*backend.QuotaError {
	if spent := b.quota.spent.Load(); spent != nil {
		return slices.Collect(maps.Values(*spent))
	}
	return nil
}

// within returns an error if the namespace of a log has used up its quota.
func (q *quota) within(log string) error {
	spent := q.spent.Load()
	if spent == nil {
		return nil
	}
	namespace, _, _ := strings.Cut(log, "/")
	if err := (*spent)[namespace]; err != nil {
		return err
	}
	return nil
}

// watchQuotas keeps the set of namespaces that are over their quota up to date.
func (b *Backend) watchQuotas() {
	t := time.NewTicker(quotaTick)
	defer t.Stop()
	var next, rested time.Time
	free := int64(0)
	for {
		select {
		case <-b.ctx.Done():
			return
		case <-t.C:
		}
		again := b.quota.again.Swap(false)
		due := !time.Now().Before(next) || b.freeNow() < free-max(0, free)/quotaStep
		if !again && (!due || time.Now().Before(rested)) { // skip this tick if it is too early, unless a recheck is forced
			continue
		}
		start := time.Now()
		var err error
		if free, err = b.checkQuotas(); err != nil && b.ctx.Err() == nil {
			b.config.Logger.Debug("cannot see how much each namespace keeps; trying again", "error", err)
		}
		next, rested = time.Now().Add(quotaInterval), time.Now().Add(min(quotaShare*time.Since(start), quotaPause))
	}
}

// freeNow returns the embedded server's last measured free disk space, minus the bytes reserved for events in flight. For an external or
// in-memory server it returns math.MaxInt64.
func (b *Backend) freeNow() int64 {
	if s := b.config.Server; s != nil && !b.config.Memory {
		return s.disk.free.Load() - s.disk.reserve
	}
	return math.MaxInt64
}

// checkQuotas finds the namespaces that are over their quota, and returns the free bytes. If it
// fails, the previous result stays in force.
func (b *Backend) checkQuotas() (free int64, err error) {
	used, free, err := b.space(b.ctx)
	if err != nil {
		return free, err
	}
	quota := b.quota.bytes.Load()
	limit := quota
	if quota == 0 && free < math.MaxInt64 {
		limit = free / int64(b.config.Replicas) // divide, because each record is stored once per replica
	}
	var uses map[string]int64
	// Computing the usage per namespace is costly. Skip it if all namespaces together use no more than one namespace's quota.
	if bounded := quota > 0 || quota == 0 && free < math.MaxInt64; bounded && used > limit {
		if uses, err = b.usageByNamespace(limit); err != nil {
			return free, err
		}
	}
	if quota == 0 && len(uses) < 2 {
		uses = nil // a sole namespace may use the whole store
	}
	spent := make(map[string]*backend.QuotaError)
	for namespace, used := range uses {
		if used > limit {
			spent[namespace] = &backend.QuotaError{Namespace: namespace, Used: used, Quota: max(0, limit)}
		}
	}
	b.setSpent(spent)
	return free, nil
}

// setSpent stores the namespaces that are over their quota, and warns when a namespace first exceeds it.
func (b *Backend) setSpent(spent map[string]*backend.QuotaError) {
	was := b.quota.spent.Load()
	for namespace, e := range spent {
		if was == nil || (*was)[namespace] == nil {
			b.config.Logger.Warn("a namespace has used up its quota, and gets no new events until its subscribers have taken some: look for the subscription with the greatest lag",
				"namespace", namespace, "bytes", e.Used, "quota", e.Quota)
		}
	}
	if len(spent) == 0 {
		b.quota.spent.Store(nil)
		return
	}
	b.quota.spent.Store(&spent)
}

// space returns the used and the free bytes of the store. An unknown value is math.MaxInt64.
func (b *Backend) space(ctx context.Context) (used, free int64, err error) {
	if b.config.Server == nil && !b.config.AccountLimits {
		return math.MaxInt64, math.MaxInt64, nil
	}
	i, err := ask(ctx, b.catalog.requests, b.config.RequestTimeout, b.js.AccountInfo)
	if err != nil {
		return 0, math.MaxInt64, adminError("ask how full the store is", err)
	}
	used, limit := int64(i.Store), i.Limits.MaxStore
	if b.config.Memory {
		used, limit = int64(i.Memory), i.Limits.MaxMemory
	}
	free = b.freeNow()
	if limit > 0 {
		free = min(free, limit-used-b.storeReserve(limit))
	}
	return used, free, nil
}

// StoreSize implements backend.StoreSizer.
func (b *Backend) StoreSize(ctx context.Context, _ string) (int64, error) {
	size := int64(0)
	used, free, err := b.space(ctx)
	if err != nil {
		return 0, err
	}
	if free < math.MaxInt64 {
		size = (used + max(0, free)) / int64(b.config.Replicas) // used and free include all replicas
	}
	for _, limit := range []int64{b.config.MaxBytes, b.quota.bytes.Load()} {
		if limit > 0 && (size == 0 || limit < size) {
			size = limit
		}
	}
	return size, nil
}
