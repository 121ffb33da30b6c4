package swapbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
)

// When a log moves to another backend, we cannot wait for its side logs to drain: their records may not be due for days. So those records
// are copied over, and then acked on the old backend. Subscriptions copy the records that they receive, and Backend.Step copies the rest.

// carryTime limits how long one Step copies records, so that the moves of other logs are not delayed.
const carryTime = 500 * time.Millisecond

// SideLogs implements backend.SideKeeper. It returns the side logs of all backends. If some backends fail, it returns the side
// logs of the others along with the error.
func (b *Backend) SideLogs(ctx context.Context) ([]string, error) {
	return b.sideLogsOnAll(ctx, b.Members())
}

// SideLogsOf implements backend.SideFinder. It asks only the backends that have one of the logs, so an outage of another backend
// does not matter.
func (b *Backend) SideLogsOf(ctx context.Context, logs []string) ([]string, error) {
	var members []string
	for _, log := range logs {
		members = append(members, b.Place(log).All()...)
	}
	slices.Sort(members)
	all, err := b.sideLogsOnAll(ctx, slices.Compact(members), logs...)
	wanted := make(map[string]bool, len(logs))
	for _, log := range logs {
		wanted[log] = true
	}
	return slices.DeleteFunc(all, func(side string) bool { return !wanted[backend.MainLog(side)] }), err
}

func (b *Backend) sideLogsOnAll(ctx context.Context, members []string, of ...string) ([]string, error) {
	var all []string
	var errs []error
	known := false
	for _, name := range members {
		logs, err := b.sideLogsOn(ctx, name, of...)
		if errors.Is(err, errors.ErrUnsupported) {
			continue
		}
		known = true
		if errs = append(errs, err); err == nil && all == nil {
			all = []string{} // non-nil shows that at least one backend responded
		}
		all = append(all, logs...)
	}
	if !known {
		return nil, errors.ErrUnsupported
	}
	slices.Sort(all)
	return slices.Compact(all), errors.Join(errs...)
}

// sideLogsOn returns the side logs on one backend. Pass main logs if you need only their side logs. The result may still include others.
func (b *Backend) sideLogsOn(ctx context.Context, member string, of ...string) (logs []string, _ error) {
	m, err := b.open(member)
	if err != nil {
		return nil, err
	}
	keeper, ok := m.(backend.SideKeeper)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	if len(of) > 0 {
		logs, err = backend.SideLogsOf(ctx, m, of...)
	} else {
		logs, err = keeper.SideLogs(ctx)
	}
	logs = slices.DeleteFunc(logs, backend.IsPartition) // callers do not see partitions as side logs
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		err = fmt.Errorf("list the side logs on backend %s: %w", member, err)
	}
	return logs, err
}

// leaves reports whether f reads a side log on its old backend, from which the records must be copied to the new one.
func (s *subscription) leaves(f *feed) bool {
	return s.aside() && slices.Contains(s.b.Place(s.log).Former, f.member)
}

func (s *subscription) leaving(feeds []*feed) bool { return slices.ContainsFunc(feeds, s.leaves) }

// store copies a delivered record into the side log on its new backend.
func (b *Backend) store(ctx context.Context, log string, d *backend.Delivery) error {
	r := records.Again(d)
	if b.copying != nil {
		if err := b.copying(ctx, log, r); err != nil {
			return fmt.Errorf("carry a record of side log %s to where its log is now: %w", log, err)
		}
	}
	err := b.Publish(ctx, log, r)
	if errors.Is(err, backend.ErrNotFound) {
		if err := b.ensureAtHome(ctx, log); err != nil {
			return err
		}
		err = b.Publish(ctx, log, r)
	}
	if err != nil {
		return fmt.Errorf("carry a record of side log %s to where its log is now: %w", log, err)
	}
	return nil
}

// ensureAtHome creates a side log on the backend that receives its main log's new records.
func (b *Backend) ensureAtHome(ctx context.Context, side string) error {
	m, err := b.on(b.Place(side).Home)
	if err != nil {
		return err
	}
	return backend.EnsureSideLog(ctx, m, side)
}

// carrySideLogs copies a log's side logs from a backend that the log has left, and deletes them there. It reports whether it is done.
func (b *Backend) carrySideLogs(ctx context.Context, log, member string) (done bool, err error) {
	logs, err := b.sideLogsOn(ctx, member, log)
	if errors.Is(err, errors.ErrUnsupported) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	m, err := b.on(member)
	if err != nil {
		return false, err
	}
	done = true
	for _, side := range logs {
		main, group, purpose, _ := backend.ParseSideLog(side)
		if main != log {
			continue
		}
		// Normally, copying the first record creates the side log on the new backend. But some side logs are always empty, because their
		// mere existence serves as a flag. Those must be created explicitly.
		if strings.HasPrefix(purpose, backend.FlagPrefix) {
			if err := b.ensureAtHome(ctx, side); err != nil {
				return false, err
			}
		}
		left, err := b.carryOne(ctx, m, source{member, side, group}, side)
		// A process that does not know of the move may still publish here. Block writes, and copy once more before deleting the side log.
		if err == nil && left == 0 && b.hasLeft != nil {
			if err = b.SealAt(ctx, side, member); err == nil {
				left, err = b.carryOne(ctx, m, source{member, side, group}, side)
			}
		}
		if err != nil {
			return false, err
		}
		if left == 0 {
			err = m.DeleteLog(ctx, side)
		}
		if err != nil {
			return false, err
		}
		done = done && left == 0
	}
	return done, nil
}

// CarryHeld keeps a paused consumer group from blocking a log's move to a new backend. That group would never drain the old log, so
// CarryHeld moves its records to a side log on the new backend. One call copies for up to carryTime per partition. Ordered logs are
// skipped, because their order would be lost.
func (b *Backend) CarryHeld(ctx context.Context, l backend.Log, group, purpose string) error {
	p := b.Place(l.Name)
	if l.Ordered || len(p.Former) == 0 {
		return nil
	}
	m, err := b.open(p.Former[0])
	for _, log := range p.partitions(l.Name) {
		if err == nil {
			_, err = b.carryOne(ctx, m, source{p.Former[0], log, group}, backend.SideLog(l.Name, group, purpose))
		}
	}
	return err
}

// carryOne moves records from an old backend to the named side log. It stops after carryTime, and returns how many records remain.
func (b *Backend) carryOne(ctx context.Context, m backend.Backend, from source, side string) (left int64, err error) {
	// By default we copy in order, because readers of a side log expect the oldest or first due record to come first. A side
	// log with OrderedSuffix needs less: only records with the same key must stay in order. So its keyless records are copied concurrently.
	o := records.InOrderOf(side)
	if o.Time = carryTime; strings.HasSuffix(side, backend.OrderedSuffix) {
		o.AtOnce, o.ByKey = records.MoveAtOnce, true
	}
	carrier := b.carriers.take(from)
	defer func() {
		if left > 0 && carrier.IsOpen() {
			b.carriers.leave(from, carrier)
		} else {
			err = errors.Join(err, carrier.Close())
		}
	}()
	err = carrier.Carry(ctx, m, from.log, from.group, o, func(moving context.Context, d *backend.Delivery) error {
		if o.InOrder {
			return b.store(backend.Pipelined(ctx, backend.OnSent(moving)), side, d)
		}
		return b.store(ctx, side, d)
	})
	if err != nil {
		return 0, err
	}
	lag, err := m.Lag(ctx, from.log, from.group)
	if errors.Is(err, backend.ErrNotFound) {
		return 0, nil
	}
	return lag.Records, err
}
