package swapbackend

import (
	"context"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// While Seal is running, one process may already get ErrSealed, and another may still store records. A key's next record could then land
// on the old backend, which is read first. So the publisher of an ordered log finishes the seal before it writes to the new backend.

// seal is what this process knows about the seal of one partition.
type seal struct {
	turn     chan struct{} // a lock for the next field, so that concurrent publishers share one call of Seal
	finished bool
}

// finishSeal returns nil once no process can store a record in the partition on p's old backend.
func (b *Backend) finishSeal(ctx context.Context, p *placed, partition string) error {
	m, err := b.open(p.place.Home)
	if err != nil {
		return err
	}
	known, _ := p.seals.LoadOrStore(partition, &seal{turn: make(chan struct{}, 1)})
	s := known.(*seal)
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
		if !s.finished {
			err = backend.IgnoreNotFound(m.Seal(ctx, partition))
			s.finished = err == nil
		}
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		// Hide the cause from errors.Is: it says nothing about the record, and must not send the record to the new backend.
		return fmt.Errorf("finish sealing log %s on backend %s: %v: %w", partition, p.place.Home, err, backend.ErrUnavailable)
	}
	return nil
}
