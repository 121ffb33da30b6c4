package membackend

import (
	"context"
	"errors"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Backend is one process's connection to a Store.
type Backend struct {
	store *Store
	// The store's lock guards the fields below.
	subs   map[*subscription]struct{}
	life   int            // how often the store had been wiped (Store.Empty) when this connection was opened
	made   map[string]int // by log: how often the store had been wiped when this connection last called EnsureLog
	cut    bool
	closed bool
}

var _ backend.Browser = (*Backend)(nil)

// New creates a Store and returns a connection to it.
func New(o Options) *Backend { return NewStore(o).Connect() }

// Connect opens a new connection to the store.
func (s *Store) Connect() *Backend {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &Backend{store: s, subs: make(map[*subscription]struct{}), life: s.lives, made: make(map[string]int)}
}

// checkNotLost returns ErrLost if Store.Empty wiped the log and this connection has not recreated it. The store's lock must be held.
func (b *Backend) checkNotLost(log string) error {
	if at := b.store.lost[log]; at > max(b.life, b.made[log]) {
		return fmt.Errorf("log %s: %w", log, backend.ErrLost)
	}
	return nil
}

// usable returns an error if the connection is closed or cut. The caller must hold the store's lock.
func (b *Backend) usable() error {
	switch {
	case b.closed:
		return backend.ErrClosed
	case b.cut:
		return fmt.Errorf("connection cut: %w", backend.ErrUnavailable)
	}
	return nil
}

// do runs f under the store's lock if the connection is usable.
func (b *Backend) do(ctx context.Context, f func() error) error {
	if err := ctx.Err(); err != nil {
		return errors.Join(err, backend.ErrUnavailable)
	}
	b.store.mu.Lock()
	defer b.store.mu.Unlock()
	if err := b.usable(); err != nil {
		return err
	}
	return f()
}

// EnsureLog implements backend.Admin.
func (b *Backend) EnsureLog(ctx context.Context, l backend.Log) (backend.Incarnation, error) {
	var i backend.Incarnation
	err := b.do(ctx, func() (err error) {
		if i, err = b.store.ensureLog(l); err == nil {
			b.made[l.Name] = b.store.lives
		}
		return err
	})
	return i, err
}

// SideLogs implements backend.SideKeeper.
func (b *Backend) SideLogs(ctx context.Context) (names []string, err error) {
	err = b.do(ctx, func() error {
		for name := range b.store.logs {
			if backend.MainLog(name) != name {
				names = append(names, name)
			}
		}
		return nil
	})
	return names, err
}

// Browse implements backend.Browser.
func (b *Backend) Browse(ctx context.Context, log string, after backend.Position, show func(*backend.Delivery) bool) error {
	_, group, _, _ := backend.ParseSideLog(log)
	return b.BrowseGroup(ctx, log, group, after, show)
}

// BrowseGroup implements backend.GroupBrowser.
func (b *Backend) BrowseGroup(ctx context.Context, log, group string, after backend.Position, show func(*backend.Delivery) bool) error {
	var all []*backend.Delivery
	err := b.do(ctx, func() error {
		l, g, err := b.store.group(log, group)
		if err != nil {
			return err
		}
		for _, p := range g.pending {
			if after.Incarnation != l.incarnation || p.rec.offset > after.Offset {
				all = append(all, &backend.Delivery{
					Record: copyOf(&p.rec.Record), Incarnation: l.incarnation, Offset: p.rec.offset, Stored: p.rec.stored,
				})
			}
		}
		return nil
	})
	for _, d := range all {
		if !show(d) {
			break
		}
	}
	return err
}

// IsOrdered implements backend.OrderTeller.
func (b *Backend) IsOrdered(ctx context.Context, log string) (ordered bool, err error) {
	err = b.do(ctx, func() error {
		l, err := b.store.log(log)
		if err == nil {
			ordered = l.ordered
		}
		return err
	})
	return ordered, err
}

// DeleteLog implements backend.Admin.
func (b *Backend) DeleteLog(ctx context.Context, log string) error {
	return b.do(ctx, func() error {
		b.store.deleteLog(log)
		delete(b.store.lost, log)
		return nil
	})
}

// EnsureGroup implements backend.Admin.
func (b *Backend) EnsureGroup(ctx context.Context, log string, g backend.Group) error {
	return b.do(ctx, func() error {
		l, err := b.store.log(log)
		if err == nil {
			l.ensureGroups([]backend.Group{g})
		}
		return err
	})
}

// DeleteGroup implements backend.Admin.
func (b *Backend) DeleteGroup(ctx context.Context, log, name string) error {
	return b.do(ctx, func() error {
		l, _, err := b.store.group(log, name)
		if err == nil {
			b.store.deleteGroup(l, name)
		}
		return nil // deleting a missing group is not an error
	})
}

// Seal implements backend.Admin.
func (b *Backend) Seal(ctx context.Context, log string) error {
	return b.do(ctx, func() error {
		l, err := b.store.log(log)
		if err == nil {
			l.sealed = true
		}
		return err
	})
}

// Lag implements backend.Admin.
func (b *Backend) Lag(ctx context.Context, log, name string) (backend.Lag, error) {
	var lag backend.Lag
	err := b.do(ctx, func() error {
		_, g, err := b.store.group(log, name)
		if err != nil {
			return err
		}
		lag.Records = int64(len(g.pending))
		if len(g.pending) > 0 {
			lag.Oldest = g.pending[0].rec.stored
		}
		return nil
	})
	return lag, err
}

// Publish implements backend.Publisher.
func (b *Backend) Publish(ctx context.Context, log string, r *backend.Record) error {
	err := b.do(ctx, func() error {
		if err := b.checkNotLost(log); err != nil {
			return err
		}
		return b.store.publish(log, r)
	})
	if sent := backend.OnSent(ctx); sent != nil && err == nil {
		sent()
	}
	return err
}

// Room implements backend.Publisher. All logs share Options.MaxBytes.
func (b *Backend) Room(string) error {
	b.store.mu.Lock()
	defer b.store.mu.Unlock()
	return b.store.full()
}

// Limits implements backend.Backend.
func (b *Backend) Limits() backend.Limits {
	return backend.Limits{MaxRecordBytes: b.store.opts.MaxRecordBytes}
}

// Close implements backend.Backend.
func (b *Backend) Close(context.Context) error {
	b.Kill()
	return nil
}

// Kill simulates the death of the connection's process. Its unacked records are redelivered to other members, and its calls fail
// with ErrClosed.
func (b *Backend) Kill() {
	b.store.mu.Lock()
	defer b.store.mu.Unlock()
	b.closed = true
	b.drop()
	for s := range b.subs {
		delete(b.store.byAddress, s.address)
	}
	clear(b.subs)
}

// Cut breaks the connection until Mend. Publishes fail with ErrUnavailable, and the connection's unacked records can be redelivered.
func (b *Backend) Cut() {
	b.store.mu.Lock()
	defer b.store.mu.Unlock()
	b.cut = true
	b.drop()
}

// Mend restores the connection after Cut.
func (b *Backend) Mend() {
	b.store.mu.Lock()
	defer b.store.mu.Unlock()
	b.cut = false
	b.store.wake()
}

// Held returns how many unacked records this connection's members hold. They would be redelivered if the connection broke.
func (b *Backend) Held() (n int) {
	b.store.mu.Lock()
	defer b.store.mu.Unlock()
	for s := range b.subs {
		n += s.holding()
	}
	return n
}

func (b *Backend) drop() {
	for s := range b.subs {
		b.store.leave(s.group, s)
	}
	b.store.wake()
}

// StoreSize implements backend.StoreSizer.
func (b *Backend) StoreSize(context.Context, string) (int64, error) {
	return b.store.opts.MaxBytes, nil
}
