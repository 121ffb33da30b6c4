package swapbackend

import (
	"context"
	"errors"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// EnsureLog implements backend.Admin. During a move it also creates the log on the target backend. It returns the log's unique ID on the
// current backend.
func (b *Backend) EnsureLog(ctx context.Context, l backend.Log) (home backend.Incarnation, _ error) {
	p := b.Place(l.Name)
	for _, name := range p.takers() {
		m, err := b.on(name)
		if err != nil {
			return "", err
		}
		i, err := m.EnsureLog(ctx, l)
		if err != nil {
			return "", err
		}
		if name == p.Home {
			home = i
		}
	}
	return home, nil
}

// IsOrdered implements backend.OrderTeller by asking the backend that receives the log's new records. It returns errors.ErrUnsupported if
// that backend does not implement OrderTeller.
func (b *Backend) IsOrdered(ctx context.Context, log string) (bool, error) {
	m, err := b.open(b.Place(log).Home)
	if err != nil {
		return false, err
	}
	if t, ok := m.(backend.OrderTeller); ok {
		return t.IsOrdered(ctx, log)
	}
	return false, errors.ErrUnsupported
}

// Adjusted reports whether the log already has l's replica count and retention on every backend that may receive its new records.
// If not, call EnsureLog. Adjusted does not wait for a broker, and ignores backends that have no per-log settings.
func (b *Backend) Adjusted(l backend.Log) bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	p := b.place(l.Name)
	for _, name := range []string{p.Home, p.Next} {
		if m, ok := b.members[name].(interface{ Adjusted(l backend.Log) bool }); ok && !m.Adjusted(l) {
			return false
		}
	}
	return true
}

// EnsureGroup implements backend.Admin. It creates the group on every backend that may receive new records.
func (b *Backend) EnsureGroup(ctx context.Context, log string, g backend.Group) error {
	for {
		p := b.Place(log)
		for _, name := range p.takers() {
			m, err := b.on(name)
			if err == nil {
				err = m.EnsureGroup(ctx, log, g)
			}
			if errors.Is(err, backend.ErrNotFound) && name == p.Next && isAside(log) {
				err = backend.EnsureSideLog(ctx, m, log) // the side log exists only on the old backend, so create it on the new one
			}
			if err != nil {
				return err
			}
		}
		if b.Place(log).Equal(p) {
			return nil
		}
	}
}

// DeleteLog implements backend.Admin.
func (b *Backend) DeleteLog(ctx context.Context, log string) error {
	members, err := b.at(log)
	if err != nil {
		return err
	}
	for _, m := range members {
		if err := m.DeleteLog(ctx, log); err != nil {
			return err
		}
	}
	b.deleted(log)
	return nil
}

// deleted forgets a log that has been deleted on all backends, and ends its subscriptions.
func (b *Backend) deleted(log string) {
	main := backend.MainLog(log)
	b.mu.Lock()
	if log == main {
		delete(b.places, log)
		delete(b.former, log)
	}
	var over []*subscription
	for s := range b.subs[main] {
		if log == main || s.log == log {
			s.over.Store(true)
			over = append(over, s)
		}
	}
	b.mu.Unlock()
	for _, s := range over {
		s.finish()
	}
}

// DeleteGroup implements backend.Admin.
func (b *Backend) DeleteGroup(ctx context.Context, log, group string) error {
	members, err := b.at(log)
	if err != nil {
		return err
	}
	for _, m := range members {
		if err := m.DeleteGroup(ctx, log, group); err != nil {
			return err
		}
	}
	return nil
}

// Seal implements backend.Admin. It seals the log on every backend that may take new records.
func (b *Backend) Seal(ctx context.Context, log string) error {
	p := b.Place(log)
	for _, name := range []string{p.Next, p.Home} {
		if name == "" {
			continue
		}
		m, err := b.on(name)
		if err == nil {
			err = m.Seal(ctx, log)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Lag implements backend.Admin. It adds up the lag on all backends that have the log.
func (b *Backend) Lag(ctx context.Context, log, group string) (backend.Lag, error) {
	members, err := b.at(log)
	if err != nil {
		return backend.Lag{}, err
	}
	var sum backend.Lag
	found := false
	for i, m := range members {
		lag, err := m.Lag(ctx, log, group)
		if errors.Is(err, backend.ErrNotFound) {
			continue // the group was created after the log left this backend
		}
		if err != nil {
			return backend.Lag{}, err
		}
		found = true
		if i > 0 && b.Place(log).Ordered {
			lag.Unread = 0 // during a move, these records wait for older records on the other backend
		}
		add(&sum, lag)
	}
	if !found {
		return sum, fmt.Errorf("group %s of log %s: %w", group, log, backend.ErrNotFound)
	}
	return sum, nil
}

// Prepare creates a log and its groups on the target backend of a move. It is idempotent, and does not affect publishers or
// subscribers.
func (b *Backend) Prepare(ctx context.Context, l backend.Log, groups []string, to string) error {
	m, err := b.on(to)
	if err != nil {
		return err
	}
	if _, err := m.EnsureLog(ctx, l); err != nil {
		return fmt.Errorf("make log %s on backend %s: %w", l.Name, to, err)
	}
	for _, g := range groups {
		if err := m.EnsureGroup(ctx, l.Name, backend.Group{Name: g}); err != nil {
			return fmt.Errorf("make group %s of log %s on backend %s: %w", g, l.Name, to, err)
		}
	}
	return nil
}

// SealAt seals a log on one backend, so that it accepts no more records there. A missing log is not an error.
func (b *Backend) SealAt(ctx context.Context, log, member string) error {
	m, err := b.on(member)
	if err == nil {
		err = m.Seal(ctx, log)
	}
	if err != nil && !errors.Is(err, backend.ErrNotFound) {
		return fmt.Errorf("seal log %s on backend %s: %w", log, member, err)
	}
	return nil
}

// Drained reports whether the groups have acked all of a log's records on the named backend. If the log is sealed there, it stays
// drained.
func (b *Backend) Drained(ctx context.Context, log string, groups []string, member string) (bool, error) {
	m, err := b.on(member)
	if err != nil {
		return false, err
	}
	for _, g := range groups {
		lag, err := m.Lag(ctx, log, g)
		if errors.Is(err, backend.ErrNotFound) {
			continue
		}
		if err != nil {
			return false, fmt.Errorf("lag of group %s of log %s on backend %s: %w", g, log, member, err)
		}
		if lag.Records > 0 {
			return false, nil
		}
	}
	return true, nil
}

// Forget deletes a log from a backend after the log has moved away.
func (b *Backend) Forget(ctx context.Context, log, member string) error {
	m, err := b.on(member)
	if err == nil {
		err = m.DeleteLog(ctx, log)
	}
	if err != nil {
		return fmt.Errorf("delete log %s on backend %s: %w", log, member, err)
	}
	return nil
}

// Joined reports whether this process has caught up with the latest Set for the log: all open subscriptions read from the right
// backends, and no Publish that began before that Set is still running.
func (b *Backend) Joined(log string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.held(log) {
		return false
	}
	delete(b.former, log)
	for s := range b.subs[log] {
		if !s.joined() {
			return false
		}
	}
	return true
}
