package backendtest

import (
	"context"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Partitions makes the suite test partitions instead of ordinary logs. Each partition of a log is stored as a log of its own (see
// backend.Partition), and must pass the same tests.
func Partitions(newHarness func(t testing.TB) Harness) func(t testing.TB) Harness {
	return func(t testing.TB) Harness {
		h := newHarness(t)
		on := func(f func(testing.TB, backend.Backend)) func(testing.TB, backend.Backend) {
			if f == nil {
				return nil
			}
			return func(t testing.TB, b backend.Backend) { f(t, b.(*partition).Backend) }
		}
		connect := h.Connect
		h.Connect = func(t testing.TB) backend.Backend { return &partition{connect(t)} }
		h.Kill, h.Cut, h.Mend = on(h.Kill), on(h.Cut), on(h.Mend)
		return h
	}
}

// partition wraps a backend, so that a call for log X goes to partition 3 of X instead.
type partition struct{ backend.Backend }

func partitionOf(log string) string { return backend.Partition(log, 3) }

func (p *partition) EnsureLog(ctx context.Context, l backend.Log) (backend.Incarnation, error) {
	if _, err := p.Backend.EnsureLog(ctx, l); err != nil {
		return "", err
	}
	l.Name = partitionOf(l.Name)
	return p.Backend.EnsureLog(ctx, l)
}

func (p *partition) DeleteLog(ctx context.Context, log string) error {
	return p.Backend.DeleteLog(ctx, log) // also deletes the log's partitions
}

func (p *partition) EnsureGroup(ctx context.Context, log string, g backend.Group) error {
	return p.Backend.EnsureGroup(ctx, partitionOf(log), g)
}

func (p *partition) DeleteGroup(ctx context.Context, log, group string) error {
	return p.Backend.DeleteGroup(ctx, partitionOf(log), group)
}

func (p *partition) Seal(ctx context.Context, log string) error {
	return p.Backend.Seal(ctx, partitionOf(log))
}

func (p *partition) Lag(ctx context.Context, log, group string) (backend.Lag, error) {
	return p.Backend.Lag(ctx, partitionOf(log), group)
}

func (p *partition) Publish(ctx context.Context, log string, r *backend.Record) error {
	return p.Backend.Publish(ctx, partitionOf(log), r)
}

func (p *partition) Subscribe(ctx context.Context, log, group string, o backend.Options) (backend.Subscription, error) {
	s, err := p.Backend.Subscribe(ctx, partitionOf(log), group, o)
	if r, ok := s.(backend.Rester); ok {
		return withoutTerm{r}, err
	}
	return s, err
}

// withoutTerm hides a subscription's Term method, so that the suite skips the backend.Leader tests. Those tests need a stable leader, but
// load balancing may give a partition a new leader at any time.
type withoutTerm struct{ backend.Rester }
