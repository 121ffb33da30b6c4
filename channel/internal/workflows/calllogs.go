package workflows

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows/calllog"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// callLogs has the call log of each workflow.
type callLogs struct {
	opened time.Time
	all    sync.Map // *callLog by sidelog.Group

	recovered, unlogged atomic.Uint64
}

// CallLogCounts returns how often a run has gone on from its call log, and how often one has worked without the call log that it wants.
func (room *Room) CallLogCounts() (recovered, unlogged uint64) {
	return room.callLogs.recovered.Load(), room.callLogs.unlogged.Load()
}

type callLog struct {
	*calllog.Log
	stints     atomic.Int64           // that have begun in this process
	definition atomic.Pointer[digest] // the last that a run has begun with
	// refusedSince is nil unless the backend refuses to make the side log.
	refusedSince atomic.Pointer[time.Time]
}

type digest struct {
	text string
	sum  calllog.Key
}

func (l *callLog) digestOf(definition string) calllog.Key {
	d := l.definition.Load()
	if d == nil || d.text != definition {
		d = &digest{definition, calllog.KeyOf(definition)}
		l.definition.Store(d)
	}
	return d.sum
}

// callLogOf returns nil if the backend cannot have one.
func (room *Room) callLogOf(s *flow.Step) *callLog {
	g := sidelog.Group{Log: s.Channel.LogName(), UID: s.UID}
	if l, has := room.callLogs.all.Load(g); has {
		return l.(*callLog)
	}
	browser, able := room.Backend.(backend.Browser)
	if !able {
		return nil
	}
	l, named := new(callLog), &flow.Step{Channel: s.Channel, Subscription: s.Subscription} // s would keep its whole table in memory
	l.Log = calllog.New(calllog.Config{
		Backend: browser, Namespace: s.Channel.Namespace, Name: sidelog.Name(s, backend.CallLog),
		Append:    func(ctx context.Context, r *backend.Record) error { return room.appendTo(ctx, l, named, r) },
		OldestDue: func(ctx context.Context) (time.Time, error) { return room.oldestDue(ctx, g) },
	})
	first, _ := room.callLogs.all.LoadOrStore(g, l)
	return first.(*callLog)
}

// refusalPatience is for how long runs wait for a call log that a backend refuses to make, although it answers.
const refusalPatience = 3 * time.Second

// appendTo stores a record. errors.ErrUnsupported: there will be no call log for now.
func (room *Room) appendTo(ctx context.Context, l *callLog, s *flow.Step, r *backend.Record) error {
	err := room.Sides.Publish(ctx, s, backend.CallLog, r)
	switch since := l.refusedSince.Load(); {
	case err == nil || !room.Sides.IsRefused(l.Name):
		l.refusedSince.Store(nil)
	case since == nil:
		if _, away := room.Backend.Lag(ctx, s.Channel.LogName(), s.UID); away == nil {
			l.refusedSince.Store(new(time.Now()))
		}
	case time.Since(*since) > refusalPatience:
		return errors.Join(err, errors.ErrUnsupported)
	}
	return err
}

// oldestDue is as in calllog.Config. A run in its mailbox is due only while its leader works on it.
func (room *Room) oldestDue(ctx context.Context, g sidelog.Group) (oldest time.Time, _ error) {
	sources, err := room.Sides.Sources(ctx, []records.Group{{Log: g.Log, Name: g.UID}})
	if err != nil {
		return oldest, err
	}
	for _, source := range sources {
		if source.Purpose == sidelog.DeadLetters || source.Purpose == sidelog.JoinJournal {
			continue
		}
		lag, err := room.Backend.Lag(ctx, source.Name, g.UID)
		if backend.IgnoreNotFound(err) != nil {
			return oldest, err
		}
		if pause, _ := sidelog.Waits(source.Purpose); !lag.Oldest.IsZero() {
			oldest = sidelog.Older(oldest, lag.Oldest.Add(pause))
		}
	}
	return oldest, nil
}

// TrimCallLogs keeps the call logs small until ctx ends.
func (room *Room) TrimCallLogs(ctx context.Context) {
	const atOnce = 16
	for sleep.For(ctx, calllog.TrimEvery) {
		view := room.Tables.Current()
		var logs []*calllog.Log
		for key, l := range room.callLogs.all.Range {
			if s := view.Step(key.(sidelog.Group).UID); s == nil || s.Channel.LogName() != key.(sidelog.Group).Log {
				room.callLogs.all.Delete(key)
			} else {
				logs = append(logs, l.(*callLog).Log)
			}
		}
		calllog.ShareMarks(logs)
		var all errgroup.Group
		all.SetLimit(atOnce)
		for s := range view.Steps() {
			if s.Workflow != nil && !s.StoppedHere() && room.Sides.Supported() == nil {
				all.Go(func() error { return room.trim(ctx, s) })
			}
		}
		if err := all.Wait(); err != nil && ctx.Err() == nil && !errors.Is(err, errors.ErrUnsupported) && room.MayWarn(backend.CallLog) {
			room.Logger.Warn("cannot remove the results of finished runs from a call log; trying again", "error", err)
		}
	}
}

func (room *Room) trim(ctx context.Context, s *flow.Step) (err error) {
	defer panics.AsError(&err)
	if l := room.callLogOf(s); l != nil {
		return l.Trim(ctx)
	}
	return nil
}
