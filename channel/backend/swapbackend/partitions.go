package swapbackend

import (
	"context"
	"errors"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Publish stores each record in one partition of its log, and the admin methods treat all partitions as one log. A subscription
// covers a single partition, so that each partition can have its own leader.

// partitions returns the names of a log's partitions, including any being added. A side log has only one partition.
func (p Place) partitions(log string) []string {
	all := []string{log}
	if backend.MainLog(log) == log {
		for i := 1; i < max(p.Partitions, p.Growing); i++ {
			all = append(all, backend.Partition(log, i))
		}
	}
	return all
}

// partitioned wraps a backend so that admin calls apply to every partition of a log.
type partitioned struct {
	backend.Backend
	b    *Backend
	name string
}

// each calls f for partition 0 of log, and then concurrently for the other partitions, which depend on partition 0.
func (m partitioned) each(log string, f func(log string) error) error {
	all := m.b.Place(log).partitions(log)
	if err := f(all[0]); err != nil || len(all) == 1 {
		return err
	}
	var g errgroup.Group
	for _, log := range all[1:] {
		g.Go(func() error { return f(log) })
	}
	return g.Wait()
}

func (m partitioned) ensurePartitions(ctx context.Context, l backend.Log) (first backend.Incarnation, err error) {
	err = m.each(l.Name, func(log string) error {
		one := l
		one.Name = log
		i, err := m.Backend.EnsureLog(ctx, one)
		if log == l.Name {
			first = i
		}
		return err
	})
	return first, err
}

func (m partitioned) EnsureGroup(ctx context.Context, log string, g backend.Group) error {
	return m.each(log, func(log string) error { return m.Backend.EnsureGroup(ctx, log, g) })
}

func (m partitioned) DeleteGroup(ctx context.Context, log, group string) error {
	return m.each(log, func(log string) error { return m.Backend.DeleteGroup(ctx, log, group) })
}

func (m partitioned) Seal(ctx context.Context, log string) error {
	return m.each(log, func(log string) error { return m.Backend.Seal(ctx, log) })
}

// Lag adds up the lag of all partitions that have the group.
func (m partitioned) Lag(ctx context.Context, log, group string) (backend.Lag, error) {
	var mu sync.Mutex
	var sum backend.Lag
	var missing error
	found := false
	err := m.each(log, func(log string) error {
		lag, err := m.Backend.Lag(ctx, log, group)
		mu.Lock()
		defer mu.Unlock()
		if errors.Is(err, backend.ErrNotFound) {
			missing = err
			return nil
		}
		found = found || err == nil
		add(&sum, lag)
		return err
	})
	if err == nil && !found {
		err = missing
	}
	return sum, err
}

func add(to *backend.Lag, lag backend.Lag) {
	to.Records += lag.Records
	to.Unread += lag.Unread
	if !lag.Oldest.IsZero() && (to.Oldest.IsZero() || lag.Oldest.Before(to.Oldest)) {
		to.Oldest = lag.Oldest
	}
}
