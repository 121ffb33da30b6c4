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

// An event that is posted twice is one run if its channel has Deduplicate, or if both posts have one token. Each post is
// stored as always, with a reservation of the event's name. The request asks which record has the name so that it can tell the sender;
// the task asks so that only one record goes on. See names.go.

// Repeat says that an event has been accepted before, and begins no run.
type Repeat struct {
	// Caller is the client that gets the first run's answer; the zero value if that run has none.
	Caller flow.Caller
	// Same: the event has the token of the first post, or its data and sender. Ids can be guessed, so only then may its
	// sender have the answer.
	Same bool
	// At is when the first post was accepted.
	At time.Time
}

// ErrUndecided is returned for an event that is stored, but of which nobody can say now whether it is a repeat.
var ErrUndecided = errors.New("the payload store cannot say whether the event is a repeat")

// Accept is Publish for a request. sender is the identity that it has shown, or "". The Repeat is nil for an event that
// begins a run.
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
		if reservation == nil || eng.Names.isDecided(reservation) { // else its task may yet find it a repeat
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

// beginRun returns an event from outside with its run, and with the reservation that its records are to have, or nil.
func (eng *Engine) beginRun(c *flow.Channel, e *event.Event, sender string) (*event.Event, *Reservation) {
	run := flow.ContextOf(e)
	if run.Run.Entry != "" {
		return e, nil // another dispatcher has passed it on
	}
	e = eng.withoutSendersAnswer(c, e)
	run.Run = flow.NewRun(e, eng.Nonces.Next())
	run.Run.Way = c.Way()
	run.Run.UnsignedLifecycle, run.Run.SenderReplay = eng.Signer.IsUnsignedLifecycle(e), e.Get(letters.ReplayAttribute) != ""
	run.Run.SenderAnswer = hasAnswer(e)
	var reservation *Reservation
	switch {
	case eng.Claims == nil: // see Capacity
	case c.Deduplicates():
		reservation = &Reservation{Name: scope.Of(c.Name, e.Source, e.ID), Window: c.Deduplicate}
		run.Caller.Named = run.Caller.ID != "" // so that the answer is stored, for a repeat
	case run.Caller.Named:
		// Nobody has asked that an outage of the payload store stop this flow. But the branches of a join have to agree.
		reservation = &Reservation{Name: scope.Of(c.Name, e.Source, e.ID, run.Caller.ID), Window: claimcheck.NoteTTL, Optional: c.Join == nil}
	}
	if reservation != nil {
		digest := flow.Digest(e)
		reservation.Namespace, reservation.Entry, reservation.At = c.Namespace, run.Run.Entry, time.Now().Truncate(time.Millisecond)
		reservation.Caller, reservation.Proof = run.Caller.ID, scope.Of(string(digest[:]), sender)
	}
	return run.On(e), reservation
}

// capacityForNames reports why a channel that deduplicates can take no event now, or nil.
func (eng *Engine) capacityForNames(c *flow.Channel) error {
	if eng.Claims == nil {
		return &RefusedError{"deduplicate needs a payload store, and there is none: set claim-check.store"}
	}
	return eng.Claims.Admit(c.Namespace, -1)
}

// endRepeat ends the task of a record whose name another record has taken. It waits while the payload store is away: to
// go on could charge an order twice.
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
		if !sleep.For(t.r.session, StuckPause(pauses, sideLogAgain)) {
			return flow.GivenBack, true
		}
	}
}

// PublishOnce stores e as a new run in c. Of all runs that reserve one name, the first goes on. reservation gets the run's Entry.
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

// Forward stores e, which belongs to a run at the step s, in c. repliesLeft is as in Chain.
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
