package backend

import (
	"context"
	"fmt"
)

// Quoter is an optional interface for a Backend that limits how much storage each namespace may use.
type Quoter interface {
	Backend
	// SetQuota limits the bytes in each namespace's logs and side logs. A negative value means no limit. With 0, the limit equals the
	// store's remaining free space, if the backend knows it. A namespace that shares the store can then fill at most half of it.
	//
	// Only Publisher.Room, the check before accepting a new event, enforces the quota. Publish ignores it.
	SetQuota(bytes int64)
	// Exceeded returns the namespaces that are over their quota now.
	Exceeded() []*QuotaError
}

// StoreSizer is a Backend that knows the size of its store. It is optional.
type StoreSizer interface {
	Backend
	// StoreSize returns the total capacity in bytes, used and free, for all logs in the given log's namespace. 0 means unknown.
	StoreSize(ctx context.Context, log string) (int64, error)
}

// QuotaError says that a namespace has used up its quota. It wraps ErrFull. Other namespaces are
// not affected.
type QuotaError struct {
	Namespace string
	// Used is roughly how many bytes the namespace stores, and Quota is its limit.
	Used, Quota int64
}

func (e *QuotaError) Error() string {
	return fmt.Sprintf("the logs of namespace %s keep %d bytes, and may keep %d: %v", e.Namespace, e.Used, e.Quota, ErrFull)
}

func (e *QuotaError) Unwrap() error { return ErrFull }
