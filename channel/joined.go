package channel

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A task that holds a wait goes on with the joined event, at the join's host:
//
//	wait ---> the parts are read --+-- Parallel: the first branch's answer --+--> outcome --> mark --> settled
//	                               +-- Trigger: the event for its step ------+
//	                               '-- incomplete: a dead letter ------------'
//
// If the process dies before the mark is stored, the same parts are joined again, and the event has the same id.

// heldWait is a wait that one task has the right to end.
type heldWait struct {
	*join.Claim
	term *joinTerm
	// due: the task was started for the wait, and has no record.
	due bool
	// dueSince is when the wait of a workflow's run was over.
	dueSince time.Time
	// id is the id of the joined event.
	id string
	// from is where the task stood with its part.
	from   legState
	memory partsMemory
	// last is the payload of the part that has ended the wait, and payloads are the payloads of all parts.
	last     event.Payload
	payloads []event.Payload
	late     bool // it is the wait for a late answer
	// woken is the run of a workflow with the letters of its mailbox, if all of them are stored.
	woken *event.Event
}

// errDropped is what the caller of a dropped wait hears.
var errDropped = errors.New("dropped by hand while it waited")

// JoinObserver is an Observer that is also told of waits that have ended. It is optional.
type JoinObserver interface {
	Observer
	// Joined is called when the parts of a key have gone on from the join that a subscription hosts.
	Joined(c *Channel, s *Subscription, why join.Reason)
}

// makeJoined makes the joined event of the task's wait. s is the host.
func (t *task) makeJoined(s *flow.Step) outcome {
	c := t.in.wait
	if s.Workflow != nil {
		t.releaseRun() // it is one of the parts now
		t.awaitEarlierLetters()
	}
	whole, err := t.in.readWhole(s, t.sender.replies.Held())
	if err == nil {
		c.note(whole)
	}
	if err == nil && t.r.d.marks.now.Load() != nil {
		if o := t.withoutCancelled(s, whole); o.verdict != undecided {
			return o
		}
	}
	if err == nil && whole.First.Role != "" {
		return t.endWorkflowWait(s, whole)
	}
	if err == nil && c.late {
		var ended bool
		if ended, err = t.endLink(s, whole); err != nil {
			t.in.releaseParts(c.memory.charged) // the task may wait for long
		} else if !ended {
			return endAs(Completed)
		}
	}
	if err == nil && c.Reason == join.Dropped {
		return outcome{verdict: dropped}.at(s, place{event: whole.First.Event})
	}
	if err == nil && c.late {
		return t.endLateWait(s, whole)
	}
	if err == nil && c.Reason == join.TimedOut && whole.Late() {
		c.Reason = join.Late
	}
	if err == nil && c.Reason == join.Late && len(whole.Names(join.Arrived)) == 0 {
		return endAs(Completed) // no event is lost
	}
	if err == nil && isUnjoined(s) && c.Reason != join.Complete && c.Reason != join.Late {
		return t.sendOneByOne(s, whole)
	}
	var e *event.Event
	if err == nil {
		e, err = t.out.joinedEvent(s, whole)
	}
	switch {
	case err == nil:
	case t.r.joins && !c.term.holds():
		return endAs(GivenBack)
	case !c.term.holds():
		return outcome{verdict: joinLost}
	default:
		return outcome{verdict: backendAway}
	}
	if c.id = e.ID; t.chain.started.IsZero() {
		t.chain.started = time.Now()
	}
	t.in.replay = cmp.Or(e.Get(ReplayAttribute), t.in.replay)
	t.hops.tellJoined(s, whole, e)
	if c.Reason == join.Late {
		e = flow.Detached(e) // its whole has gone on
	}
	incomplete := c.Reason == join.Late || c.Reason == join.Full || c.Reason == join.Edited ||
		c.Reason == join.TimedOut && (s.Join == nil || !s.Join.Continue)
	if incomplete || s.Join != nil && slices.Contains(s.Join.Types, join.Type) { // else it cannot be taken for a part
		run := flow.ContextOf(e)
		run.Joined = e.ID
		e = run.On(e)
	}
	var o outcome // a Trigger's step gets the event
	if s.Channel.Trigger == nil {
		o = answeredWith(e)
	}
	if incomplete {
		why, answer := &join.IncompleteError{Reason: c.Reason, Whole: whole}, o.answer
		if o = failedAt(s.Channel.URL, egress.Result{Body: []byte(why.Error()), Err: why}); answer != nil {
			o.answer = flow.WithoutCaller(answer) // so that a redrive sends it to the reply
		}
	}
	return o.at(s, place{event: e, travel: Stored})
}

// withOtherKey is the failure of a wait whose event has an unverified Context. The dead letter keeps the late answer or the
// joined event, so that a redrive sends it on.
func (t *task) withOtherKey(s *flow.Step, answer *event.Event) outcome {
	o := refusedAt("", 0, flow.ErrOtherKey)
	switch c := t.in.wait; {
	case c == nil:
	case !c.late:
		o.answer = t.at.event
	case answer != nil:
		o.answer = inherit(s, t.at.event, answer)
	}
	return o
}

// tellJoined tells the observer that the joined event is the answer to each part, so that a history can follow it.
func (rep *reporter) tellJoined(s *flow.Step, w *join.Whole, e *event.Event) {
	dest, now := sidelog.Name(s, sidelog.JoinJournal), time.Now()
	for i := range w.Pieces {
		if i > 0 && w.IsLateAnswer() && !w.Pieces[i].Since.Before(w.Pieces[0].Since) {
			continue // the answer has never waited, and a hop would make a second way of the same run
		}
		if part := w.Pieces[i].Event; part != nil {
			rep.hop = Hop{
				Leg: ToReply, Channel: s.Channel, Subscription: s.Subscription, Event: part, Stores: true, Start: now, Dest: dest,
				Attempt: 1, Result: &egress.Result{Status: http.StatusOK, Attempts: 1, Reply: e}, For: w.First.Key.String(),
				Late: w.IsLateAnswer() || w.First.Role == join.RunRole,
			}
			rep.r.d.Observer.Hop(&rep.hop)
		}
	}
}

// joinedEvent returns the event that has all parts. Its data goes to the payload store if a part's
// data is there, or if the parts have no room in memory: see joinparts.go.
func (out *writer) joinedEvent(s *flow.Step, w *join.Whole) (*event.Event, error) {
	by := ""
	if s.Join != nil {
		by = s.Join.By
	}
	e := w.Event(s.JoinSource(), by, time.Now())
	if s.Channel.Trigger == nil {
		e = flow.ContextOf(w.First.Event).On(e.Inherit(w.First.Event, s.Channel.Carry))
		if carried := new(event.Event).Inherit(w.First.Event, s.Channel.Carry).Get("subject"); carried != "" {
			e = e.With(event.Attribute{Name: "subject", Value: carried})
		}
	}
	e = withJoinedRun(s, w, e)
	if replay := w.First.Event.Get(ReplayAttribute); replay != "" {
		e = e.With(event.Attribute{Name: ReplayAttribute, Value: replay})
	}
	for {
		again, err := out.fill(s, e, w)
		if !again {
			return e, err
		}
	}
}

// finishWait marks the parts of the task's wait as gone on, or gives them back. It returns how the task ends after
// that.
func (t *task) finishWait(ending Ending) Ending {
	c := t.in.wait
	for pauses := 1; ending != GivenBack; pauses++ {
		err := c.term.Finish(t.r.work, c.Claim)
		if err == nil || errors.Is(err, backend.ErrNotFound) {
			t.r.d.joined(c)
			t.releasePayloads(ending)
			return ending
		}
		t.r.countStuck(t, true)
		if !sleep.For(t.r.session, stuckPause(pauses, sideLogAgain)) {
			break
		}
	}
	t.in.releaseWait()
	return GivenBack
}

func (c *heldWait) note(w *join.Whole) {
	c.late, c.payloads = w.IsLateAnswer(), nil
	for i := range w.Pieces {
		if e := w.Pieces[i].Event; e != nil && e.Payload != nil {
			c.payloads = append(c.payloads, e.Payload)
		}
	}
}

// releasePayloads has the payloads of the parts deleted, which have gone on. A joined event has copies. But a late answer
// and its event go on as they are, so that an earlier task of the same wait may have stored them.
func (t *task) releasePayloads(ending Ending) {
	c := t.in.wait
	mayBeStored := t.in.rec.Redelivered || c.due && c.Reason == join.Complete
	if c.late && (mayBeStored || ending == DeadLettered || ending == Kept || ending == SetAside) {
		return
	}
	t.out.stored.Withdraw(c.last)
	for _, p := range c.payloads {
		t.out.stored.ReleasePart(t.r.d.discards, p, t.in.head.Payload)
	}
}

// releaseWait gives the task's wait back to its join, if it holds one, and returns it.
func (in *input) releaseWait() *heldWait {
	c := in.wait
	if in.wait = nil; c != nil {
		c.term.Release(c.Claim)
	}
	return c
}

func (d *Dispatcher) joined(c *heldWait) {
	o, ok := d.Observer.(JoinObserver)
	if s, err := c.term.host(); ok && err == nil {
		o.Joined(s.Channel, s.Subscription, c.Reason)
	}
}
