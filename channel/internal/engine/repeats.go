package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/scope"
)

// This file keeps an event that is posted twice from running twice. That applies if the channel sets Deduplicate, or if both requests have
// the same Sidestep-Token header.
//
// Both copies are stored. Each tries to reserve the same name, derived from the event's source and id, and only one succeeds (see
// names.go). The other copy is the duplicate: the request handler tells its sender so, and its task discards it.

// Repeat describes a duplicate of an event that was already accepted. A duplicate starts no run.
type Repeat struct {
	// Caller is the client that receives the original run's answer. It is zero if that run has no caller.
	Caller flow.Caller
	// Same is true if both requests had the same Sidestep-Token header, or the same data and sender. Only then may the duplicate's sender
	// see the original's answer. A matching event id is not enough, because ids can be guessed.
	Same bool
	// At is when the original event was accepted.
	At time.Time
}

// ErrUndecided means that the event was stored, but the check for duplicates failed.
var ErrUndecided = errors.New("the payload store cannot say whether the event is a repeat")

// Accept is like Publish, but returns a Repeat if e is a duplicate. sender is the request's authenticated identity, or "".
func (eng *Engine) Accept(ctx context.Context, c *flow.Channel, e *event.Event, sender string) (*Repeat, error) {
	e, reservation := eng.beginRun(c, e, sender)
	route, err := eng.enter(ctx, c, e, reservation)
	if err != nil {
		return nil, err
	}
	var first *Reservation
	if reservation != nil {
		first, err = eng.Names.First(ctx, reservation)
	}
	if route != nil && first == nil {
		eng.routed(route)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUndecided, err)
	}
	if first == nil {
		if reservation == nil || eng.Names.isDecided(reservation) { // record the entry in the history only if e is certainly no duplicate
			eng.hooks.Recorder.Entered(nil, c, e)
		}
		return nil, nil
	}
	if o, ok := eng.Observer.(flow.RepeatObserver); ok {
		o.Repeated(c, e, reservation.At)
	}
	r := &Repeat{Same: first.Proof == reservation.Proof || first.Caller != "" && first.Caller == reservation.Caller, At: first.At}
	if first.Caller != "" {
		r.Caller = flow.Caller{Namespace: c.Namespace, ID: first.Caller, Named: true}
	}
	return r, nil
}

// beginRun attaches a new flow.Run to an incoming event. It also returns a Reservation if the event must be deduplicated.
func (eng *Engine) beginRun(c *flow.Channel, e *event.Event, sender string) (*event.Event, *Reservation) {
	run := flow.ContextOf(e)
	if run.Run.Entry != "" {
		return e, nil // another dispatcher forwarded the event, so it already has a run
	}
	e = eng.withoutSendersAnswer(c, e)
	run.Run = flow.NewRun(e, eng.Nonces.Next())
	run.Run.Way = c.Way()
	run.Run.UnsignedLifecycle, run.Run.SenderReplay = eng.Signer.IsUnsignedLifecycle(e), e.Get(letters.ReplayAttribute) != ""
	run.Run.SenderAnswer = hasAnswer(e)
	var reservation *Reservation
	switch {
	case eng.Claims == nil: // deduplication needs a payload store: see capacityForNames
	case c.Deduplicates():
		reservation = &Reservation{Name: scope.Of(c.Name, e.Source, e.ID), Window: c.Deduplicate}
		run.Caller.Named = run.Caller.ID != "" // store the answer, so that a duplicate request can fetch it
	case run.Caller.Named:
		// The client sent a Sidestep-Token header, so deduplicate by that. Optional skips the duplicate check while the payload store is
		// down. A flow with a join must never skip it, because its branches could then disagree on whether the event is a duplicate.
		reservation = &Reservation{Name: scope.Of(c.Name, e.Source, e.ID, run.Caller.ID), Window: claimcheck.NoteTTL, Optional: c.Join == nil}
	}
	if reservation != nil {
		digest := flow.Digest(e)
		reservation.Namespace, reservation.Entry, reservation.At = c.Namespace, run.Run.Entry, time.Now().Truncate(time.Millisecond)
		reservation.Caller, reservation.Proof = run.Caller.ID, scope.Of(string(digest[:]), sender)
	}
	return run.On(e), reservation
}

// capacityForNames returns an error if the payload store is missing, or has no room for c's deduplication entries.
func (eng *Engine) capacityForNames(c *flow.Channel) error {
	if eng.Claims == nil {
		return &RefusedError{"deduplicate needs a payload store, and there is none: set claim-check.store"}
	}
	return eng.Claims.Admit(c.Namespace, -1)
}

// endRepeat ends the task if its record is a duplicate. It blocks while the payload store is down, because continuing unchecked
// could, for example, charge a customer twice.
func (t *task) endRepeat() (_ flow.Ending, ended bool) {
	reservation := ReservationOf(&t.in.rec.Record)
	if reservation == nil || t.r.eng.Claims == nil {
		return 0, false
	}
	defer t.r.countStuck(t, false)
	for pauses := 1; ; pauses++ {
		first, err := t.r.eng.Names.First(t.r.work, reservation)
		if err == nil {
			return flow.Repeated, first != nil
		}
		t.r.eng.Warner.SayStoreAway(t.r.uid, "to learn whether they are repeats", err)
		t.r.countStuck(t, true)
		if !sleep.For(t.r.session, StuckPause(pauses, sideLogRetryInterval)) {
			return flow.GivenBack, true
		}
	}
}

// PublishOnce stores e in c as a new run, with reservation.Name as its deduplication key. If another run already has that key, e is later
// discarded as a duplicate. PublishOnce sets reservation.Entry to the new run's internal ID (flow.Run.Entry).
func (eng *Engine) PublishOnce(ctx context.Context, c *flow.Channel, e *event.Event, reservation *Reservation) error {
	if err := eng.Capacity(c); err != nil {
		return err
	}
	e, _ = eng.beginRun(c, e, "")
	if reservation.Entry = flow.RunOf(e).Entry; eng.Claims == nil {
		reservation = nil
	}
	_, err := eng.enter(ctx, c, e, reservation)
	return err
}

// Forward stores e, an event of a run at step s, in channel c. repliesLeft is how many more times e may return to a Broker.
func (eng *Engine) Forward(ctx context.Context, s *flow.Step, c *flow.Channel, e *event.Event, reservation *Reservation, repliesLeft int) error {
	if err := eng.capacityFor(s, c); err != nil {
		return err
	}
	e, err := eng.Claims.Rehome(ctx, c, e, nil)
	if err != nil {
		return err
	}
	left := PublishHorizon
	if err = eng.acceptIn(ctx, &left, c, e, true, reservation.appendTo(repliesLeftHeader(repliesLeft))...); err == nil {
		eng.hooks.Recorder.Entered(s, c, e)
	}
	return err
}
