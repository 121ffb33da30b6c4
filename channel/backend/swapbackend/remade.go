package swapbackend

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// No broker can make a log on the condition that it has not moved, and a process may freeze between looking and making. So a
// log that may be new is in doubt: a record there counts as stored only if Config.Left says no afterwards. A mover has then
// yet to seal the log, and will find the record.

// doubt is about one log on one member. The zero value is in doubt.
type doubt struct {
	begun, ended atomic.Int64 // count the occasions on which the log may have been made
	cleared      atomic.Int64 // is above begun while there is no doubt
	incarnation  atomic.Value // the last one that was cleared
}

func (b *Backend) doubtOf(log, member string) *doubt {
	key := [2]string{backend.MainLog(log), member}
	d, known := b.doubts.Load(key)
	if !known {
		d, _ = b.doubts.LoadOrStore(key, new(doubt))
	}
	return d.(*doubt)
}

// mayBeRemade reports whether a log is in doubt on a member that it has left.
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

// EnsureLog seals a log that it may have made on a member that the log has left.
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

// confirm returns the result of a Publish to which a member has answered with err.
func (b *Backend) confirm(ctx context.Context, log, member string, err error) error {
	if errors.Is(err, backend.ErrNotFound) && !isAside(log) { // another process may make it before the next record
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

// IsBehind reports whether other processes have moved a log to a member that this process neither reads nor wants it on.
func (b *Backend) IsBehind(ctx context.Context, log string) (bool, error) {
	if p := b.Place(log); b.hasLeft != nil && p.Next == "" && p.Home == b.home(log) {
		return b.hasLeft(ctx, log, p.Home)
	}
	return false, nil
}
