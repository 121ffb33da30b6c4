package channel

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/once"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/scope"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// An event that is posted twice is one run if its channel has Deduplicate, or if both posts have one token. Each post is
// stored as always, with a claim to the event's name. The request asks which record has the name so that it can tell the sender;
// the task asks so that only one record goes on. See package once.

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
func (d *Dispatcher) Accept(ctx context.Context, c *Channel, e *event.Event, sender string) (*Repeat, error) {
	e, claim := d.beginRun(c, e, sender)
	route, err := d.enter(ctx, c, e, claim)
	if err != nil {
		return nil, err
	}
	var first *once.Claim
	if claim != nil {
		first, err = d.names.First(ctx, claim)
	}
	if route != nil && first == nil {
		d.routed(route)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUndecided, err)
	}
	if first == nil {
		return nil, nil
	}
	if o, ok := d.Observer.(flow.RepeatObserver); ok {
		o.Repeated(c, e, claim.At)
	}
	r := &Repeat{Same: first.Proof == claim.Proof || first.Caller != "" && first.Caller == claim.Caller, At: first.At}
	if first.Caller != "" {
		r.Caller = flow.Caller{Namespace: c.Namespace, ID: first.Caller, Named: true}
	}
	return r, nil
}

// beginRun returns an event from outside with its run, and with the claim that its records are to have, or nil.
func (d *Dispatcher) beginRun(c *Channel, e *event.Event, sender string) (*event.Event, *once.Claim) {
	run := flow.ContextOf(e)
	if run.Run.Entry != "" {
		return e, nil // another dispatcher has passed it on
	}
	run.Run = flow.NewRun(e, d.nonces.next())
	run.Run.Way = c.Way()
	var claim *once.Claim
	switch {
	case d.Claims == nil: // see Room
	case c.Deduplicates():
		claim = &once.Claim{Name: scope.Of(c.Name, e.Source, e.ID), Window: c.Deduplicate}
		run.Caller.Named = run.Caller.ID != "" // so that the answer is stored, for a repeat
	case run.Caller.Named:
		// Nobody has asked that an outage of the payload store stop this flow. But the branches of a join have to agree.
		claim = &once.Claim{Name: scope.Of(c.Name, e.Source, e.ID, run.Caller.ID), Window: claimcheck.NoteTTL, Optional: c.Join == nil}
	}
	if claim != nil {
		digest := flow.Digest(e)
		claim.Namespace, claim.Entry, claim.At = c.Namespace, run.Run.Entry, time.Now().Truncate(time.Millisecond)
		claim.Caller, claim.Proof = run.Caller.ID, scope.Of(string(digest[:]), sender)
	}
	return run.On(e), claim
}

// roomForNames reports why a channel that deduplicates can take no event now, or nil.
func (d *Dispatcher) roomForNames(c *Channel) error {
	if d.Claims == nil {
		return &RefusedError{"deduplicate needs a payload store, and there is none: set claim-check.store"}
	}
	return d.PayloadRoom(c, -1)
}

// endRepeat ends the task of a record whose name another record has taken. It waits while the payload store is away: to
// go on could charge an order twice.
func (t *task) endRepeat() (_ Ending, ended bool) {
	claim := once.Of(&t.in.rec.Record)
	if claim == nil || t.r.d.Claims == nil {
		return 0, false
	}
	defer t.r.countStuck(t, false)
	for pauses := 1; ; pauses++ {
		first, err := t.r.d.names.First(t.r.work, claim)
		if err == nil {
			return Repeated, first != nil
		}
		t.r.countStuck(t, true)
		if !sleep.For(t.r.session, stuckPause(pauses, sideLogAgain)) {
			return GivenBack, true
		}
	}
}
