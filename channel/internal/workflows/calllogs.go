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
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows/calllog"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// CallLogs manages the call logs of all workflows. A call log stores the results of calls, so that a crash does not repeat them.
type CallLogs struct {
	backend backend.Backend
	sides   *sidelog.Logs
	tables  *flow.Tables
	logger  *engine.Warner
	opened  time.Time
	all     sync.Map // sidelog.Group -> *callLog

	recovered, unlogged atomic.Uint64
}

// NewCallLogs returns a CallLogs. The caller must run Trim, or the logs grow without bound.
func NewCallLogs(b backend.Backend, sides *sidelog.Logs, tables *flow.Tables, logger *engine.Warner) *CallLogs {
	return &CallLogs{backend: b, sides: sides, tables: tables, logger: logger, opened: time.Now()}
}

// Counts returns how often a run was recovered from its call log, and how often a run had to proceed without a call log.
func (cl *CallLogs) Counts() (recovered, unlogged uint64) {
	return cl.recovered.Load(), cl.unlogged.Load()
}

type callLog struct {
	*calllog.Log
	activations atomic.Int64           // number of activations started in this process
	definition  atomic.Pointer[digest] // cached digest of the most recently used definition
	// refusedSince is when the backend began refusing to create the side log, or nil.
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

// of returns the call log of workflow s, or nil if the backend does not support call logs.
func (cl *CallLogs) of(s *flow.Step) *callLog {
	g := sidelog.Group{Log: s.Channel.LogName(), UID: s.UID}
	if l, has := cl.all.Load(g); has {
		return l.(*callLog)
	}
	browser, able := cl.backend.(backend.Browser)
	if !able {
		return nil
	}
	l, named := new(callLog), &flow.Step{Channel: s.Channel, Subscription: s.Subscription} // copy s, or the closure would keep its whole table in memory
	l.Log = calllog.New(calllog.Config{
		Backend: browser, Namespace: s.Channel.Namespace, Name: sidelog.Name(s, backend.CallLog),
		Append:    func(ctx context.Context, r *backend.Record) error { return cl.appendTo(ctx, l, named, r) },
		OldestDue: func(ctx context.Context) (time.Time, error) { return cl.oldestDue(ctx, g) },
	})
	first, _ := cl.all.LoadOrStore(g, l)
	return first.(*callLog)
}

// refusalTimeout is how long runs wait while the backend is up but refuses to create their call log. They then go on without one.
const refusalTimeout = 3 * time.Second

// appendTo stores a record in a call log. It returns errors.ErrUnsupported if the backend keeps refusing to create the log.
func (cl *CallLogs) appendTo(ctx context.Context, l *callLog, s *flow.Step, r *backend.Record) error {
	err := cl.sides.Publish(ctx, s, backend.CallLog, r)
	switch since := l.refusedSince.Load(); {
	case err == nil || !cl.sides.IsRefused(l.Name):
		l.refusedSince.Store(nil)
	case since == nil:
		if _, away := cl.backend.Lag(ctx, s.Channel.LogName(), s.UID); away == nil {
			l.refusedSince.Store(new(time.Now()))
		}
	case time.Since(*since) > refusalTimeout:
		return errors.Join(err, errors.ErrUnsupported)
	}
	return err
}

// oldestDue returns when the oldest unacked record of g became due. It skips dead letters and runs in mailboxes, which are not due.
func (cl *CallLogs) oldestDue(ctx context.Context, g sidelog.Group) (oldest time.Time, _ error) {
	sources, err := cl.sides.Sources(ctx, []records.Group{{Log: g.Log, Name: g.UID}})
	if err != nil {
		return oldest, err
	}
	for _, source := range sources {
		if source.Purpose == sidelog.DeadLetters || source.Purpose == sidelog.JoinJournal {
			continue
		}
		lag, err := cl.backend.Lag(ctx, source.Name, g.UID)
		if backend.IgnoreNotFound(err) != nil {
			return oldest, err
		}
		if pause, _ := sidelog.Waits(source.Purpose); !lag.Oldest.IsZero() {
			oldest = sidelog.Older(oldest, lag.Oldest.Add(pause))
		}
	}
	return oldest, nil
}

// Trim keeps the call logs small until ctx ends.
func (cl *CallLogs) Trim(ctx context.Context) {
	const atOnce = 16
	for sleep.For(ctx, calllog.TrimInterval) {
		view := cl.tables.Current()
		var logs []*calllog.Log
		for key, l := range cl.all.Range {
			if s := view.Step(key.(sidelog.Group).UID); s == nil || s.Channel.LogName() != key.(sidelog.Group).Log {
				cl.all.Delete(key)
			} else {
				logs = append(logs, l.(*callLog).Log)
			}
		}
		calllog.ShareMarks(logs)
		var all errgroup.Group
		all.SetLimit(atOnce)
		for s := range view.Steps() {
			if s.Workflow != nil && !s.StoppedHere() && cl.sides.Supported() == nil {
				all.Go(func() error { return cl.trimOne(ctx, s) })
			}
		}
		if err := all.Wait(); err != nil && ctx.Err() == nil && !errors.Is(err, errors.ErrUnsupported) && cl.logger.MayWarn(backend.CallLog) {
			cl.logger.Warn("cannot remove the results of finished runs from a call log; trying again", "error", err)
		}
	}
}

func (cl *CallLogs) trimOne(ctx context.Context, s *flow.Step) (err error) {
	defer panics.AsError(&err)
	if l := cl.of(s); l != nil {
		return l.Trim(ctx)
	}
	return nil
}

// isSettled reports whether a run's input record was acked. It returns false if it cannot tell, as during a move to another backend. A
// wrong "false" only makes a finished run repeat some calls, whereas a wrong "true" would discard an unfinished run.
func (cl *CallLogs) isSettled(ctx context.Context, in engine.Input) (bool, error) {
	own := in.Record.Position()
	for d, err := range records.OfGroup(ctx, cl.backend, in.Log, in.UID, own.Previous()) {
		switch {
		case err != nil || d.Incarnation != own.Incarnation:
			return false, err
		case d.Partition > own.Partition || d.Partition == own.Partition && d.Offset >= own.Offset:
			return d.Position() != own, nil
		}
	}
	return true, nil
}
