package sidelog

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Backlog counts the remaining records of some consumer groups, in their logs and side logs.
type Backlog struct {
	// Unsettled counts the events still to be delivered. A group may be removed once it has no such events.
	Unsettled backend.Lag
	// Kept counts the dead letters that are stored because they have no sink.
	Kept backend.Lag
	// Retained counts the delivered events that are stored for replay.
	Retained backend.Lag
	// Journaled is how many of the Unsettled records are in join journals. It includes bookkeeping for recently finished joins.
	Journaled int64
	// OldestDue is when the oldest undelivered record was stored, ignoring scheduled events and events in joins. Only BacklogOf sets it.
	OldestDue time.Time
}

// Oldest returns the time at which the oldest record was stored, or zero if there is no record. Dead letters and delivered events
// count too, because their payloads are still needed.
func (b *Backlog) Oldest() time.Time {
	return Older(Older(b.Unsettled.Oldest, b.Kept.Oldest), b.Retained.Oldest)
}

// Group identifies a Subscription's consumer group by the channel's log and the Subscription's UID.
type Group struct{ Log, UID string }

// BacklogOf returns the total backlog of the groups. A missing group counts as empty, but if all are missing the error is ErrNotFound.
func BacklogOf(ctx context.Context, b backend.Admin, groups ...Group) (Backlog, error) {
	var left Backlog
	missing := 0
	for _, g := range groups {
		lag, err := b.Lag(ctx, g.Log, g.UID)
		switch {
		case errors.Is(err, backend.ErrNotFound):
			missing++
		case err != nil:
			return Backlog{}, err
		}
		left.Unsettled = Sum(left.Unsettled, lag)
	}
	if missing > 0 && missing == len(groups) {
		return Backlog{}, fmt.Errorf("%d groups: %w", missing, backend.ErrNotFound)
	}
	// Count the side logs last. An event that moves there from a main log meanwhile may be counted twice, but is never missed.
	beside, err := inSideLogs(ctx, b, groups)
	if err == nil && left.Unsettled.Records+beside.Waiting.Records+beside.Later.Records+beside.Journaled.Records == 0 {
		// An event that moved between two side logs may have been missed in both, so count again before reporting zero.
		beside, err = inSideLogs(ctx, b, groups)
	}
	left.OldestDue = Older(left.Unsettled.Oldest, beside.Waiting.Oldest)
	left.Unsettled = Sum(Sum(left.Unsettled, beside.Waiting), Sum(beside.Later, beside.Journaled))
	left.Journaled = beside.Journaled.Records
	left.Kept, left.Retained = beside.Kept, beside.Retained
	return left, err
}

func inSideLogs(ctx context.Context, b backend.Admin, groups []Group) (Lags, error) {
	names, err := sideLogsOf(ctx, b, groups)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return Lags{}, err
	}
	asked := make(map[Group]bool, len(groups))
	for _, g := range groups {
		asked[g] = true
	}
	var theirs []string
	for _, name := range names {
		if log, uid, _, _ := backend.ParseSideLog(name); asked[Group{log, uid}] {
			theirs = append(theirs, name)
		}
	}
	return LagsOf(ctx, b, theirs)
}

// Lags counts the records in side logs: events that wait for another attempt, delayed events,
// parts of joins, dead letters, and delivered events.
type Lags struct{ Waiting, Later, Journaled, Kept, Retained backend.Lag }

// LagsOf adds up the records in the named side logs.
func LagsOf(ctx context.Context, b backend.Admin, names []string) (all Lags, _ error) {
	for _, name := range names {
		_, uid, purpose, _ := backend.ParseSideLog(name)
		lag, err := b.Lag(ctx, name, uid)
		if err := backend.IgnoreNotFound(err); err != nil {
			return all, err
		}
		switch {
		case purpose == History, purpose == Lifecycle, purpose == backend.CallLog: // skip: these records are not backlog, and need no stored payload
		case IsLater(purpose):
			all.Later = Sum(all.Later, lag)
		case purpose == JoinJournal:
			all.Journaled = Sum(all.Journaled, lag)
		case strings.HasPrefix(purpose, retryPrefix), purpose == JoinInbox:
			all.Waiting = Sum(all.Waiting, lag)
		case strings.HasPrefix(purpose, backend.RetainedPrefix):
			all.Retained = Sum(all.Retained, lag)
		default:
			all.Kept = Sum(all.Kept, lag)
		}
	}
	return all, nil
}

// sideLogsOf returns the side logs of the channels that the groups read. The result may include other channels' side logs.
func sideLogsOf(ctx context.Context, b backend.Admin, groups []Group) ([]string, error) {
	logs := make([]string, len(groups))
	for i := range groups {
		logs[i] = groups[i].Log
	}
	return backend.SideLogsOf(ctx, b, logs...)
}

// Sum returns the lag of two logs together.
func Sum(a, b backend.Lag) backend.Lag {
	a.Records, a.Unread, a.Oldest = a.Records+b.Records, a.Unread+b.Unread, Older(a.Oldest, b.Oldest)
	return a
}

// Older returns the earlier of two times, where zero means none.
func Older(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
