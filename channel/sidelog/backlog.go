package sidelog

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Backlog counts the records that groups have left, in their logs and in their side logs.
type Backlog struct {
	// Unsettled are the events still to be delivered. A group without any may be removed.
	Unsettled backend.Lag
	// Kept are the dead letters that are kept because they have no sink.
	Kept backend.Lag
	// Retained are the delivered events that are kept for a replay.
	Retained backend.Lag
	// Journaled records of Unsettled are in the journals of joins: parts that wait, and parts and marks that have
	// gone on lately.
	Journaled int64
	// OldestDue is Unsettled.Oldest without delayed events and journals, which wait by design. Only BacklogOf sets it.
	OldestDue time.Time
}

// Oldest returns when the oldest record was stored, including dead letters and delivered events,
// whose payloads are still needed. It is zero if there is no record.
func (b *Backlog) Oldest() time.Time {
	return Older(Older(b.Unsettled.Oldest, b.Kept.Oldest), b.Retained.Oldest)
}

// Group names a group: a Subscription's, by the channel's log and its UID.
type Group struct{ Log, UID string }

// BacklogOf returns the total backlog of the groups. A missing group counts as empty; ErrNotFound:
// all are missing. Each call lists all side logs, so ask for many groups at once.
//
// A waiting event is stored in a side log before its record is settled. So the logs are asked
// first; and where nothing seems to be left the side logs are asked once more, as an event may
// move from one to another meanwhile and be seen in neither.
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
	beside, err := inSideLogs(ctx, b, groups)
	if err == nil && left.Unsettled.Records+beside.Waiting.Records+beside.Later.Records+beside.Journaled.Records == 0 {
		beside, err = inSideLogs(ctx, b, groups)
	}
	left.OldestDue = Older(left.Unsettled.Oldest, beside.Waiting.Oldest)
	left.Unsettled = Sum(Sum(left.Unsettled, beside.Waiting), Sum(beside.Later, beside.Journaled))
	left.Journaled = beside.Journaled.Records
	left.Kept, left.Retained = beside.Kept, beside.Retained
	return left, err
}

// inSideLogs adds up the records in the side logs of groups.
func inSideLogs(ctx context.Context, b backend.Admin, groups []Group) (Lags, error) {
	keeper, ok := b.(backend.SideKeeper)
	if !ok {
		return Lags{}, nil
	}
	names, err := sideLogsOf(ctx, keeper, groups)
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
		case purpose == History, purpose == Lifecycle, purpose == backend.CallLog: // they refer to no payload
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

// sideLogsOf returns the side logs of the groups' logs, and perhaps others.
func sideLogsOf(ctx context.Context, keeper backend.SideKeeper, groups []Group) ([]string, error) {
	finder, ok := keeper.(backend.SideFinder)
	if !ok {
		return keeper.SideLogs(ctx)
	}
	logs := make([]string, len(groups))
	for i := range groups {
		logs[i] = groups[i].Log
	}
	return finder.SideLogsOf(ctx, logs)
}

// Sum returns the lag of two logs together.
func Sum(a, b backend.Lag) backend.Lag {
	a.Records, a.Oldest = a.Records+b.Records, Older(a.Oldest, b.Oldest)
	return a
}

// Older returns the earlier of two times, where zero means none.
func Older(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
