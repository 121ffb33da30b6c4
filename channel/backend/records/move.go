package records

import (
	"context"
	"errors"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// MoveAtOnce limits how many records of a log move at a time; an ordered log moves one record at a time.
const MoveAtOnce = 64

// Group is a group of a log, with the side logs that it has.
type Group struct {
	Log, Name  string
	Ordered    bool
	Partitions int // of the log; 0: there is one
}

// Move moves a group's unsettled records to another group, and the records in its side logs to side
// logs of the same purposes. Records of delivered events stay.
type Move struct {
	From, To Group
	// Purpose names the side log that gets the records of From.Log. If it is "", To.Log gets them;
	// that log was made for them, and nobody reads it meanwhile.
	Purpose string
	// Growing means that From.Log still gets new records. Records stored after the first has moved
	// are not meant for the group, and are settled without moving. It needs an empty Purpose.
	Growing bool
}

// Run returns nil once all records have moved. After an error it can be called again, and goes on from there.
func (m *Move) Run(ctx context.Context, b backend.Backend) error {
	to := m.To.Log
	if m.Purpose != "" {
		to = backend.SideLog(m.To.Log, m.To.Name, m.Purpose)
		if err := backend.EnsureSideLog(ctx, b, to); err != nil {
			return err
		}
	}
	if err := m.one(ctx, b, m.From, to, m.Growing); err != nil {
		return err
	}
	sides, err := sideLogsOf(ctx, b, m.From.Log)
	if err != nil {
		return err
	}
	for _, name := range sides {
		log, group, purpose, _ := backend.ParseSideLog(name)
		if log != m.From.Log || group != m.From.Name || backend.IsRetained(name) && purpose != backend.CallLog {
			continue
		}
		to := backend.SideLog(m.To.Log, m.To.Name, purpose)
		if err := backend.EnsureSideLog(ctx, b, to); err != nil {
			return err
		}
		if err := m.one(ctx, b, Group{Log: name, Name: group, Ordered: strings.HasSuffix(purpose, backend.OrderedSuffix)}, to, false); err != nil {
			return err
		}
	}
	return nil
}

// one moves the records of a group in one log.
func (m *Move) one(ctx context.Context, b backend.Backend, from Group, to string, growing bool) error {
	o := Options{AtOnce: MoveAtOnce}
	if from.Ordered {
		o.AtOnce = 1
	}
	for {
		lag, err := b.Lag(ctx, from.Log, from.Name)
		if err != nil || lag.Records == 0 {
			return ignoreGone(err)
		}
		end := time.Time{} // by the broker's clock; zero: nothing has arrived yet, or all is to move
		if growing {
			there, err := b.Lag(ctx, to, m.To.Name)
			if err != nil {
				return err
			}
			end = there.Oldest
		}
		if !end.IsZero() && lag.Oldest.After(end) {
			return nil
		}
		var all errgroup.Group
		for i := range max(from.Partitions, 1) {
			all.Go(func() error {
				return Carry(ctx, b, backend.Partition(from.Log, i), from.Name, o, func(ctx context.Context, d *backend.Delivery) error {
					if !end.IsZero() && d.Stored.After(end) {
						return nil
					}
					return b.Publish(ctx, to, Again(d))
				})
			})
		}
		if err := all.Wait(); err != nil && !errors.Is(err, ErrHeld) {
			return err
		}
	}
}

// sideLogsOf returns the side logs of a log; others may be among them.
func sideLogsOf(ctx context.Context, b backend.Backend, log string) (names []string, err error) {
	switch keeper := b.(type) {
	case backend.SideFinder:
		names, err = keeper.SideLogsOf(ctx, []string{log})
	case backend.SideKeeper:
		names, err = keeper.SideLogs(ctx)
	}
	if errors.Is(err, errors.ErrUnsupported) {
		return nil, nil
	}
	return names, err
}
