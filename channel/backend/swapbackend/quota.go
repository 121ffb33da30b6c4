package swapbackend

import (
	"context"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// SetQuota implements backend.Quoter. The quota applies separately to each backend that supports quotas, including backends added
// later.
func (b *Backend) SetQuota(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.quota = bytes
	for _, m := range b.members {
		if q, ok := m.(backend.Quoter); ok {
			q.SetQuota(bytes)
		}
	}
}

// Exceeded implements backend.Quoter.
func (b *Backend) Exceeded() (all []*backend.QuotaError) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, m := range b.members {
		if q, ok := m.(backend.Quoter); ok {
			all = append(all, q.Exceeded()...)
		}
	}
	return all
}

// StoreSize implements backend.StoreSizer by asking the backend that receives the log's new records. It returns 0 if that backend is not a
// StoreSizer.
func (b *Backend) StoreSize(ctx context.Context, log string) (int64, error) {
	m, err := b.open(b.Place(log).Home)
	if err != nil {
		return 0, err
	}
	if s, ok := m.(backend.StoreSizer); ok {
		return s.StoreSize(ctx, log)
	}
	return 0, nil
}
