package claimcheck

import (
	"fmt"
	"io"
)

// Meter wraps the reader of an upload (Payload.Rest), and counts bytes against the namespace's quota as they arrive. A single check before
// the upload would miss concurrent uploads and payloads of unknown length. Close the reader once the payload is stored.
//
// The last argument multiplies the quota. With 2, reads fail with a QuotaError once the namespace uses over twice its quota. With 0, the
// namespace's total is not checked.
//
// A single payload that is larger than the SetQuota limit can never fit. It always fails, with an error that also wraps ErrTooLarge.
func (r *Checkroom) Meter(namespace string, from io.Reader, quotas int64) io.ReadCloser {
	return &meter{usage: &r.usage, namespace: namespace, from: from, quotas: quotas}
}

type meter struct {
	usage     *usage
	namespace string
	from      io.Reader
	quotas    int64

	// usage.mu guards the fields below, because a store may read from another goroutine.
	counted int64
	err     error
}

func (m *meter) Read(p []byte) (int, error) {
	n, err := m.from.Read(p)
	if refusal := m.count(int64(n)); refusal != nil {
		return 0, refusal
	}
	return n, err
}

func (m *meter) count(n int64) error {
	u := m.usage
	u.mu.Lock()
	defer u.mu.Unlock()
	if m.err != nil || n == 0 {
		return m.err
	}
	if u.arriving == nil {
		u.arriving = map[string]int64{}
	}
	m.counted += n
	u.arriving[m.namespace] += n
	switch used := u.uses[m.namespace] + u.arriving[m.namespace]; {
	case u.quota > 0 && m.counted > u.quota:
		m.end(fmt.Errorf("%w: %w", ErrTooLarge, &QuotaError{Namespace: m.namespace, Used: used, Quota: u.quota}))
	case u.uses != nil && m.quotas > 0 && used/m.quotas > u.limit:
		m.end(&QuotaError{Namespace: m.namespace, Used: used, Quota: max(0, u.limit)})
	}
	return m.err
}

// end makes further reads fail with the given error. It stops counting this upload against the quota, so that other uploads can fit.
func (m *meter) end(why error) {
	if arriving := m.usage.arriving; m.counted > 0 {
		if arriving[m.namespace] -= m.counted; arriving[m.namespace] == 0 {
			delete(arriving, m.namespace)
		}
	}
	m.counted, m.err = 0, why
}

func (m *meter) Close() error {
	m.usage.mu.Lock()
	defer m.usage.mu.Unlock()
	m.end(io.ErrClosedPipe)
	return nil
}
