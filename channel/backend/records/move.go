package records

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// MoveAtOnce is how many records of a log are moved concurrently.
const MoveAtOnce = 64

// InOrderOf returns the Options that keep as much of a log's order as its readers need.
func InOrderOf(log string) Options {
	_, _, purpose, _ := backend.ParseSideLog(log)
	isJournal := strings.HasSuffix(purpose, backend.OrderedSuffix) && !strings.HasPrefix(purpose, "retry-")
	if isJournal || purpose == backend.RetainedPrefix+"history" || purpose == backend.RetainedPrefix+"lifecycle" {
		return Options{} // these logs need their whole order, even after a failed write
	}
	return Options{AtOnce: MoveAtOnce, InOrder: true, ByKey: true}
}

// Group identifies a consumer group of a log, together with the group's side logs.
type Group struct {
	Log, Name  string
	Ordered    bool
	Partitions int // number of partitions of the log; 0 means 1
}

// Move moves a group's unacked records to another group. Records in its side logs go to the other group's matching side logs.
// Retained copies of delivered events are not moved.
type Move struct {
	From, To Group
	// Purpose, if set, sends the records of From.Log to a side log of the destination group. It is the last part of that side log's name.
	// Without it, the records go to To.Log, which must be new and must have no readers until the move is done.
	Purpose string
	// Growing means that From.Log stays in use and keeps getting new records, which are not meant for this group. The move copies the old
	// records, and only acks the new ones. It cannot be combined with Purpose.
	Growing bool
}

// Run returns nil once all records have been moved. After an error, calling it again resumes the move.
func (m *Move) Run(ctx context.Context, b backend.Backend) error {
	ctx = backend.ConfirmEmptySideLogs(ctx)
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
	sides, err := backend.SideLogsOf(ctx, b, m.From.Log)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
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

// one moves a group's records out of a single log.
func (m *Move) one(ctx context.Context, b backend.Backend, from Group, to string, growing bool) error {
	o := Options{AtOnce: MoveAtOnce}
	if from.Ordered {
		o = InOrderOf(from.Log)
	}
	var received atomic.Pointer[time.Time]
	received.Store(new(time.Now()))
	for {
		lag, err := b.Lag(ctx, from.Log, from.Name)
		if err != nil || lag.Records == 0 {
			return ignoreGone(err)
		}
		end := time.Time{} // records stored after this broker time are not moved; zero means no cutoff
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
		if lag.Unread > 0 && time.Since(*received.Load()) >= stallAfter {
			return stalled(from.Log)
		}
		var all errgroup.Group
		for i := range max(from.Partitions, 1) {
			all.Go(func() error {
				return Carry(ctx, b, backend.Partition(from.Log, i), from.Name, o, func(ctx context.Context, d *backend.Delivery) error {
					received.Store(new(time.Now()))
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
