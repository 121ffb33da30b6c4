package engine

import (
	"context"
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/scope"
)

// This file has what package streams needs to read the user's own topics.

// Lead calls work if this process leads the ordered log of the subscription uid, and otherwise returns ErrNotOurs. At a pause or a
// shutdown, fetching ends, but the process gives up the leadership only when work has returned. work must abort when working ends, and
// when leads returns false.
func (eng *Engine) Lead(uid string, work func(fetching, working context.Context, leads func() bool) error) error {
	eng.mu.Lock()
	r := eng.runners[uid]
	eng.mu.Unlock()
	if r == nil || r.order == nil {
		return ErrNotOurs
	}
	open := r.order.join()
	if open == nil {
		return ErrNotOurs
	}
	defer r.tasks.Done()
	term, _ := r.order.term()
	if term == 0 {
		return ErrNotOurs
	}
	return work(open, r.work, func() bool { now, _ := r.order.term(); return now == term })
}

// CapacityForRecords returns an error if c refuses events for another reason than its backlog, which a source counts itself.
func (eng *Engine) CapacityForRecords(c *flow.Channel, once bool) error {
	err := eng.Capacity(c)
	if _, is := errors.AsType[*sidelog.BacklogError](err); is {
		err = eng.Backend.Room(c.LogName())
	}
	for i := 0; err == nil && i < len(c.Subscriptions); i++ {
		err = eng.CapacityForAnswers(c, c.Subscriptions[i].UID)
	}
	if err == nil && once {
		err = eng.Claims.Admit(c.Namespace, -1)
	}
	return err
}

// SourceRecord describes the record that an event was read from.
type SourceRecord struct {
	// Name is the same each time that the record is read.
	Name string
	// Wrapped means that the event's id is only an offset, which recurs in a recreated topic.
	Wrapped bool
	// Once makes a second reading of the record start no second run.
	Once bool
}

// PublishRecord is like Publish, for an event that a source has read. The tasks settle which of two copies runs, in the order of the
// log. If the source settled it, a reread record could win over its first copy, and so fall behind the later records of its key.
func (eng *Engine) PublishRecord(ctx context.Context, c *flow.Channel, e *event.Event, from SourceRecord) error {
	e, reservation := eng.beginRun(c, e, "")
	run := flow.RunOf(e)
	if from.Wrapped {
		run.Scope = scope.Of(run.Scope, from.Name)
		e = run.On(e)
	}
	if reservation == nil && from.Once && eng.Claims != nil || reservation != nil && from.Wrapped {
		reservation = &Reservation{
			Namespace: c.Namespace, Name: scope.Of(c.Name, from.Name), Entry: run.Entry, At: time.Now().Truncate(time.Millisecond), Window: c.Deduplicate,
		}
	}
	if reservation != nil {
		if reservation.perLog = true; from.Once {
			reservation.Window = max(reservation.Window, claimcheck.NoteTTL)
		}
	}
	return eng.publishRun(ctx, c, e, reservation)
}

// inLogOf returns the Reservation for one of a Broker's writes. Each ordered Trigger and listening workflow has its own write, and a crash
// may come between them. With a single name the half-written copy would win, and the other Triggers would discard their only copy.
// asPartIn would not do: a reread copy can win the shared name, and would then run behind the later records of its key.
func (c *Reservation) inLogOf(to *flow.Channel) *Reservation {
	if c == nil || !c.perLog || !to.Ordered && !to.IsWorkflow() {
		return c
	}
	own := *c
	own.Name = scope.Of(c.Name, to.LogName())
	return &own
}
