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

// This file prepares a downgrade to a release without side logs. Waiting events move to new logs. They cannot go back to the channel's own
// log, because the channel's other subscriptions would then get them twice.

// Rollback configures a downgrade to a release before 0.1, which has no side logs. Waiting events are moved to ordinary logs:
//
//	side log                    content                          where it goes
//	<log>//<uid>/retry-…        an event that awaits a retry     a new log with a copy of the event's subscription
//	                            a dead letter for a sink         that same new log, marked as having no retries left
//	                            an answer for a reply address    a new log whose subscription only forwards to that address
//	<log>//<uid>/dead-letters   dead letters without a sink      exported to Letters
//	<log>//<uid>/delivered-…    events retained for replay       deleted
type Rollback struct {
	// Log finds or creates the channel to which the waiting events of subscription uid are moved. The last argument is true for events that
	// the step has already answered. Log returns nil if the subscription no longer exists, and the events are then left in place.
	Log func(ctx context.Context, log, uid string, answers bool) (*flow.Channel, error)
	// Letters, if not nil, receives a copy of the kept dead letters as JSON CloudEvents, one per line.
	Letters io.Writer
}

// RollBack empties the side logs for a downgrade, and returns the numbers of waiting events moved and dead letters exported. Call
// SetBesideOlderRelease on running Dispatchers first. After an error, calling RollBack again resumes the work.
func (eng *Engine) RollBack(ctx context.Context, to Rollback) (waited, letters int, err error) {
	ctx = backend.ConfirmEmptySideLogs(ctx)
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
		case purpose == PendingAnswersPurpose: // leave answers for callers in place until the next upgrade: they are not events
		case retained && to.Letters == nil:
		case retained: // delete the events kept for replay, because the older release would never delete them
			err = eng.Letters.DeleteDelivered(ctx, name)
		case purpose == sidelog.DeadLetters && to.Letters == nil:
		case purpose == sidelog.DeadLetters:
			n, err = eng.Letters.Export(ctx, name, out)
			letters += n
		case sidelog.IsJoin(purpose):
			err = eng.checkJoinEmpty(ctx, name, uid)
		default:
			n, err = eng.rollBackLog(ctx, name, to)
			waited += n
		}
		if err != nil {
			return waited, letters, errors.Join(fmt.Errorf("%s: %w", name, err), out.Flush())
		}
	}
	return waited, letters, out.Flush()
}

// errOrphaned means that a side log's subscription no longer exists.
var errOrphaned = errors.New("nobody waits for it")

// rollBackLog empties one side log. An ordered side log takes several passes, because each key's events must leave in order. The first pass
// only learns that order. Later passes move an event if it is next for its key, and otherwise append it to the side log again.
func (eng *Engine) rollBackLog(ctx context.Context, name string, f Rollback) (n int, err error) {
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
				err = errOrphaned
			}
			if err == nil {
				err = eng.rollBackRecord(ctx, rec, log, uid, to)
			}
			if err == nil {
				n++
			}
			return err
		})
		switch {
		case errors.Is(err, errOrphaned):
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

// rollBackRecord copies one side log record to the ordinary log of the given channel.
func (eng *Engine) rollBackRecord(ctx context.Context, rec *backend.Delivery, log, uid string, to *flow.Channel) error {
	plain, err := eng.plainRecord(ctx, &rec.Record, log, uid, to)
	if err != nil {
		return err
	}
	plain.Dedup = records.Again(rec).Dedup
	return eng.Backend.Publish(ctx, to.Log().Name, &plain)
}

// plainRecord re-encodes a side log record for the given channel's ordinary log, so that an older release can deliver the record.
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
		// This event has already failed, and is waiting for the dead letter sink. Store it with its original failure and no attempts left,
		// so that the older release sends it straight to that sink.
		_, last := egress.FailureOf(e)
		former.Tried.Tried = egress.Tried{Attempts: sub.Policy.Retry + 1, Last: last, NotBefore: time.Now()}
	}
	return eng.Codec.Encode(ctx, to, e, eng.Signer.Header(e, sub.UID, &former))
}

// checkJoinEmpty returns an error if the named side log of a join still has records. An older release without joins would lose them.
func (eng *Engine) checkJoinEmpty(ctx context.Context, name, uid string) error {
	lag, err := eng.Backend.Lag(ctx, name, uid)
	if err != nil || lag.Records == 0 {
		return backend.IgnoreNotFound(err)
	}
	return fmt.Errorf("a join has %d records, which an older release cannot read: remove the join, end its waits with "+
		"\"sidestep joins release\", and let this release run for two more minutes", lag.Records)
}
