package swapbackend

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Suppose a log has moved from backend A to B, and one process does not know. That process can recreate the log on A and publish there,
// where nobody reads. Checking for a move before creating the log is not enough, because the move could happen in between.
//
// So whenever the log may have been recreated, Publish checks after it has stored the record. If Config.Left says that a move has begun,
// Publish fails. Otherwise the record is safe, because any later move will find it.

// doubt tracks whether a log may have been recreated on a backend after moving away from it. While that is possible, Publish must ask
// Config.Left whether the log has moved. With the zero value, Publish asks.
type doubt struct {
	begun, ended atomic.Int64 // started and finished operations that may have created the log
	cleared      atomic.Int64 // exceeds the counter "begun" once Config.Left has confirmed that the log has not moved
	incarnation  atomic.Value // the last incarnation for which Config.Left ruled out a move
}

func (b *Backend) doubtOf(log, member string) *doubt {
	key := [2]string{backend.MainLog(log), member}
	d, known := b.doubts.Load(key)
	if !known {
		d, _ = b.doubts.LoadOrStore(key, new(doubt))
	}
	return d.(*doubt)
}

// mayBeRemade reports whether a log may have been recreated on a backend after moving away from it.
func (b *Backend) mayBeRemade(ctx context.Context, log, member string) (bool, error) {
	d := b.doubtOf(log, member)
	ended, begun := d.ended.Load(), d.begun.Load()
	if d.cleared.Load() > begun {
		return false, nil
	}
	left, err := b.hasLeft(ctx, log, member)
	if err == nil && !left && ended == begun {
		d.cleared.Store(begun + 1)
	}
	return left, err
}

// EnsureLog creates the log's partitions on this backend. It may then turn out that the log has already moved to another backend. Nobody
// would read it here, so EnsureLog closes it for writes.
func (m partitioned) EnsureLog(ctx context.Context, l backend.Log) (backend.Incarnation, error) {
	if m.b.hasLeft == nil || backend.MainLog(l.Name) != l.Name {
		return m.ensurePartitions(ctx, l)
	}
	d := m.b.doubtOf(l.Name, m.name)
	begun := d.begun.Add(1)
	is, err := m.ensurePartitions(ctx, l)
	if d.ended.Add(1); err != nil {
		return "", err
	}
	if d.incarnation.Load() == is {
		d.cleared.CompareAndSwap(begun, begun+1)
	}
	switch remade, err := m.b.mayBeRemade(ctx, l.Name, m.name); {
	case err != nil:
		return "", err
	case remade:
		return is, m.b.SealAt(ctx, l.Name, m.name)
	}
	d.incarnation.Store(is)
	return is, nil
}

// confirm turns a successful publish into an error if the log may have moved to another backend. The record could then be in a recreated
// log on the old backend, which nobody reads.
func (b *Backend) confirm(ctx context.Context, log, member string, err error) error {
	// The log may be missing because it has moved, and another process could recreate it here. Make the next publish check for a move.
	if errors.Is(err, backend.ErrNotFound) && !isAside(log) {
		d := b.doubtOf(log, member)
		d.begun.Add(1)
		d.ended.Add(1)
	}
	if err != nil {
		return err
	}
	if remade, err := b.mayBeRemade(ctx, log, member); remade || err != nil {
		return fmt.Errorf("log %s may have left backend %s: %w", log, member, errors.Join(backend.ErrUnavailable, err))
	}
	return nil
}

// IsBehind reports whether this process has missed a move: it still uses the log on a backend from which another process has moved it.
func (b *Backend) IsBehind(ctx context.Context, log string) (bool, error) {
	if p := b.Place(log); b.hasLeft != nil && p.Next == "" && p.Home == b.home(log) {
		return b.hasLeft(ctx, log, p.Home)
	}
	return false, nil
}
