package engine

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// This file takes stored events back to a release without side logs. They move to new logs: in the channel's own log its
// other subscriptions would get them again.

// Rollback prepares the stored data for a release before version 0.1. Such releases know no side logs. So
// waiting events are stored once more, in plain logs, which these releases deliver like all others:
//
//	<log>//<uid>/retry-…   an event on its way to the step   --> a log with a subscription like that
//	                       a dead letter on its way          --> the same: no attempts are left
//	                       an answer on its way              --> a log whose subscription has no step
//	<log>//<uid>/dead-letters                                --> a file
//	<log>//<uid>/delivered-…                                 --> removed
type Rollback struct {
	// Log makes the plain log for the waiting events of the subscription uid of log, or finds the log
	// that it has made before. nil: that subscription is gone, and its events stay.
	Log func(ctx context.Context, log, uid string, answers bool) (*flow.Channel, error)
	// Letters gets kept dead letters, as CloudEvents in the JSON format, each on a line of
	// its own. They also stay where they are. nil: they are left alone.
	Letters io.Writer
}

// RollBack empties the side logs as to says. It returns how many events waited there, and how many
// dead letters were written. Dispatchers that run subscriptions meanwhile have to be told: see
// SetBesideOlderRelease. After an error it may be called again, and goes on from there.
func (eng *Engine) RollBack(ctx context.Context, to Rollback) (waited, letters int, err error) {
	names, err := eng.Sides.List(ctx)
	if errors.Is(err, errors.ErrUnsupported) {
		return 0, 0, nil
	}
	if err != nil {
		return 0, 0, fmt.Errorf("list what waits: %w", err)
	}
	slices.Sort(names)
	file := to.Letters
	if file == nil {
		file = io.Discard
	}
	out := bufio.NewWriter(file)
	for _, name := range names {
		n := 0
		_, uid, purpose, _ := backend.ParseSideLog(name)
		retained := backend.IsRetained(name)
		switch {
		case purpose == PendingAnswersPurpose: // these are no events, and wait for the next upgrade
		case retained && to.Letters == nil:
		case retained: // an older release would never delete it
			err = eng.Letters.DeleteDelivered(ctx, name)
		case purpose == sidelog.DeadLetters && to.Letters == nil:
		case purpose == sidelog.DeadLetters:
			n, err = eng.Letters.Export(ctx, name, out)
			letters += n
		case sidelog.IsJoin(purpose):
			err = eng.checkJoinEmpty(ctx, name, uid)
		default:
			n, err = eng.returnFrom(ctx, name, to)
			waited += n
		}
		if err != nil {
			return waited, letters, errors.Join(fmt.Errorf("%s: %w", name, err), out.Flush())
		}
	}
	return waited, letters, out.Flush()
}

// errNobodys: the subscription that a side log belongs to is gone.
var errNobodys = errors.New("nobody waits for it")

// returnFrom empties a side log. A side log with queues of keys is first read once through to know them.
// Then an event that is not the first of its key is stored anew, behind the earlier events of its key.
func (eng *Engine) returnFrom(ctx context.Context, name string, f Rollback) (n int, err error) {
	log, uid, purpose, _ := backend.ParseSideLog(name)
	var l *keyQueues
	if sidelog.HasQueues(purpose) {
		l = newKeyQueues(0, eng.Nonces.Next(), false)
	}
	for {
		lag, err := eng.Backend.Lag(ctx, name, uid)
		if err != nil || lag.Records == 0 {
			return n, backend.IgnoreNotFound(err)
		}
		err = eng.Sides.Carry(ctx, name, records.Options{}, func(_ context.Context, rec *backend.Delivery) error {
			if l != nil && !l.takeFirst(&rec.Record) {
				return eng.Backend.Publish(ctx, name, &rec.Record)
			}
			to, err := f.Log(ctx, log, uid, flow.Answered(&rec.Record))
			if err == nil && to == nil {
				err = errNobodys
			}
			if err == nil {
				err = eng.returnOne(ctx, rec, log, uid, to)
			}
			if err == nil {
				n++
			}
			return err
		})
		switch {
		case errors.Is(err, errNobodys):
			return n, nil
		case errors.Is(err, records.ErrHeld):
			return n, fmt.Errorf("another process may still run these flows, and has to be stopped: %w", err)
		case err != nil:
			return n, err
		}
		if l != nil {
			l.known.Store(true)
		}
	}
}

// returnOne stores a record of a side log of log in the log of to.
func (eng *Engine) returnOne(ctx context.Context, rec *backend.Delivery, log, uid string, to *flow.Channel) error {
	plain, err := eng.plainRecord(ctx, &rec.Record, log, uid, to)
	if err != nil {
		return err
	}
	plain.Dedup = records.Again(rec).Dedup
	return eng.Backend.Publish(ctx, to.Log().Name, &plain)
}

// plainRecord turns a record of a side log into a record for the plain log of the channel to, whose
// subscription stands for the event's destination.
func (eng *Engine) plainRecord(ctx context.Context, rec *backend.Record, log, uid string, to *flow.Channel) (backend.Record, error) {
	if _, answer, answered := flow.Disclose(rec); answered {
		e, err := eng.Codec.Decode(&answer, log)
		if err != nil {
			return backend.Record{}, err
		}
		return eng.Codec.Encode(ctx, to, e)
	}
	e, err := event.FromRecord(rec)
	if err != nil {
		return backend.Record{}, err
	}
	p, err := eng.Signer.Progress(rec, e, uid)
	if err != nil {
		eng.Logger.Warn("ignoring what was tried before", "log", log, "subscription", uid, "event", e.ID, "error", err)
	}
	eng.Codec.Attach(rec, log, e)
	if p == nil {
		return eng.Codec.Encode(ctx, to, e)
	}
	sub := to.Subscriptions[0]
	former := flow.Progress{Tried: flow.Tried{Tried: p.Tried.Tried}}
	if p.Leg == flow.ToDeadLetter {
		// The event's attributes say why it failed; the attempts at the sink begin anew.
		_, last := egress.FailureOf(e)
		former.Tried.Tried = egress.Tried{Attempts: sub.Policy.Retry + 1, Last: last, NotBefore: time.Now()}
	}
	return eng.Codec.Encode(ctx, to, e, eng.Signer.Header(e, sub.UID, &former))
}

// checkJoinEmpty returns an error unless a side log of a join is empty: releases without joins would lose its parts.
func (eng *Engine) checkJoinEmpty(ctx context.Context, name, uid string) error {
	lag, err := eng.Backend.Lag(ctx, name, uid)
	if err != nil || lag.Records == 0 {
		return backend.IgnoreNotFound(err)
	}
	return fmt.Errorf("a join has %d records, which an older release cannot read: remove the join, end its waits with "+
		"\"sidestep joins release\", and let this release run for two more minutes", lag.Records)
}
