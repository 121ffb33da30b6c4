package access

import (
	"context"
	"fmt"

	"github.com/sidestep-dev/sidestep/internal/stream/driver"
)

// Memory collects reservations that are released together. It is not safe for concurrent use.
type Memory struct {
	Bytes    int64
	releases []func()
}

// Grow waits for more bytes of the namespace's memory.
func (m *Memory) Grow(ctx context.Context, a driver.Access, bytes int64) error {
	release, err := a.Reserve(ctx, bytes)
	if err != nil {
		return fmt.Errorf("wait for %d bytes of memory: %w", bytes, err)
	}
	m.Bytes, m.releases = m.Bytes+bytes, append(m.releases, release)
	return nil
}

// Release gives back all bytes.
func (m *Memory) Release() {
	for _, release := range m.releases {
		release()
	}
	*m = Memory{}
}
