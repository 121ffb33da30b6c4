package waits

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// A task that holds a wait goes on with the joined event, at the join's host:
//
//	wait ---> the parts are read --+-- Parallel: the first branch's answer --+--> outcome --> mark --> settled
//	                               +-- Trigger: the event for its step ------+
//	                               '-- incomplete: a dead letter ------------'
//
// If the process dies before the mark is stored, the same parts are joined again, and the event has the same id.

// lease is a wait that one task has the right to end. It implements engine.Lease.
type lease struct {
	*join.Claim
	term   *term
	holder joinTask
	// over: it is settled, given back or postponed.
	over bool
	// due: the task was started for the wait, and has no record.
	due bool
	// granted: a limit has ended the wait, of which no JoinObserver is told.
	granted bool
	// dueSince is when the wait of a workflow's run was over.
	dueSince time.Time
	// id is the id of the joined event.
	id string
	// charged are the bytes of the budget that the task holds for the parts.
	charged int64
	// last is the part that has ended the wait, unless it is due. payloads are those of all parts.
	last     *pendingPart
	payloads []event.Payload
	late     bool // it is the wait for a late answer
	// woken is the run of a workflow with its signals, if both are stored.
	woken *event.Event
	// signals are what the run has been woken with.
	signals []join.Piece
}

// lease returns the wait that the task holds, or nil.
func (t joinTask) lease() *lease {
	c, _ := t.Input().Lease.(*lease)
	return c
}

func (c *lease) Host() string { return c.term.uid }

func (c *lease) ID() string { return c.id }

func (c *lease) Since() (due, led time.Time) {
	if c.due {
		due = c.dueSince
	}
	return due, c.term.Opened()
}

// CheckLease is Undecided unless another process may have taken a lease over.
func CheckLease(l engine.Lease) engine.Outcome {
	switch c, is := l.(*lease); {
	case !is || c.term.holds():
		return engine.Outcome{}
	case c.due || c.last.inInbox:
		return engine.EndAs(flow.GivenBack)
	}
	return engine.Outcome{Verdict: engine.LeaseLost}
}

// JoinObserver is an Observer that is also told of waits that have ended. It is optional.
type JoinObserver interface {
	flow.Observer
	// Joined is called when the parts of a key have gone on from the join that a subscription hosts.
	Joined(c *flow.Channel, s *flow.Subscription, why join.Reason)
}

// makeJoined makes the joined event of the task's wait. s is the host.
func (t joinTask) makeJoined(s *flow.Step) engine.Outcome {
	c := t.lease()
	if s.Workflow != nil {
		t.recipient.Release() // the run is one of the parts now
		t.awaitEarlierSignals()
	}
	whole, err := t.readWhole(s)
	if err == nil {
		c.note(whole)
	}
	if err == nil {
		if o := t.withoutCancelled(s, whole); o.Verdict != engine.Undecided {
			return o
		}
	}
	if err == nil && whole.First.Role != "" {
		return t.endWorkflowWait(s, whole)
	}
	if err == nil && c.late {
		var ended bool
		if ended, err = t.endLink(s, whole); err != nil {
			t.co.Logger.SayStoreAway(s.UID, "to close their links", err)
			t.releaseParts(c.charged) // the task may wait for long
		} else if !ended {
			return engine.EndAs(flow.Completed)
		}
	}
	for i := 0; err == nil && !c.late && i < len(whole.Pieces); i++ {
		if part := whole.Pieces[i].Event; part != nil {
			t.reporter.Joined(s, part)
		}
	}
	if err == nil && c.Reason == join.Dropped {
		return engine.Outcome{Verdict: engine.Dropped}.At(s, engine.Position{Event: whole.First.Event})
	}
	if err == nil && c.late {
		return t.endLateWait(s, whole)
	}
	if err == nil && c.Reason == join.TimedOut && whole.Late() {
		c.Reason = join.Late
	}
	if err == nil && c.Reason == join.Late && len(whole.Names(join.Arrived)) == 0 {
		return engine.EndAs(flow.Completed) // these late parts have no answers, so there is nothing to keep
	}
	if err == nil && isUnjoined(s) && c.Reason != join.Complete && c.Reason != join.Late {
		return t.sendOneByOne(s, whole)
	}
	var e *event.Event
	if err == nil {
		e, err = t.joinedEvent(s, whole)
	}
	switch {
	case err == nil:
	case !c.term.holds():
		return CheckLease(c)
	default:
		return engine.Outcome{Verdict: engine.BackendAway}
	}
	if c.id = e.ID; t.Chain().Started.IsZero() {
		t.Chain().Started = time.Now()
	}
	t.Chain().Replay = cmp.Or(e.Get(letters.ReplayAttribute), t.Chain().Replay)
	t.tellJoined(s, whole, e)
	if c.Reason == join.Late {
		e = flow.Detached(e) // its whole has gone on
	}
	incomplete := c.Reason == join.Late || c.Reason == join.Full || c.Reason == join.Edited ||
		c.Reason == join.TimedOut && (s.Join == nil || !s.Join.Continue)
	if incomplete || s.Join != nil && slices.Contains(s.Join.Types, join.Type) { // only then can the event come back to this join
		run := flow.ContextOf(e)
		run.Joined = e.ID
		e = run.On(e)
	}
	var o engine.Outcome // a Trigger's step gets the event
	if s.Channel.Trigger == nil {
		o = engine.AnsweredWith(e)
	}
	if incomplete {
		why, answer := &join.IncompleteError{Reason: c.Reason, Whole: whole}, o.Answer
		if o = engine.FailedAt(s.Channel.URL, egress.Result{Body: []byte(why.Error()), Err: why}); answer != nil {
			o.Answer = flow.WithoutCaller(answer) // so that a redrive sends it to the reply
		}
	}
	return o.At(s, engine.Position{Event: e, Travel: flow.Stored})
}

// checkKey returns the outcome of a wait, or a failure if its event has an unverified Context: nothing says then where the event
// belongs. The dead letter keeps the late answer or the joined event, so that a redrive sends it on.
func (t joinTask) checkKey(s *flow.Step, o engine.Outcome) engine.Outcome {
	e := o.Position.Event
	if e == nil || flow.ContextIn(e).Unverified == nil || o.Verdict == engine.Dropped || o.Verdict == engine.Cancelled {
		return o
	}
	failure := engine.RefusedAt("", 0, flow.ErrOtherKey).At(s, o.Position)
	switch {
	case !t.lease().late:
		failure.Answer = e
	case o.Answer != nil:
		failure.Answer = engine.Inherit(s, e, o.Answer)
	}
	return failure
}

// tellJoined tells the observer that the joined event is the answer to each part, so that a history can follow it.
func (t joinTask) tellJoined(s *flow.Step, w *join.Whole, e *event.Event) {
	dest, now := sidelog.Name(s, sidelog.JoinJournal), time.Now()
	for i := range w.Pieces {
		if i > 0 && w.IsLateAnswer() && !w.Pieces[i].Since.Before(w.Pieces[0].Since) {
			continue // the answer has never waited, and a hop would make a second way of the same run
		}
		if part := w.Pieces[i].Event; part != nil {
			t.reporter.Tell(flow.Hop{
				Leg: flow.ToReply, Channel: s.Channel, Subscription: s.Subscription, Event: part, Stores: true, Start: now, Dest: dest,
				Attempt: 1, Result: &egress.Result{Status: http.StatusOK, Attempts: 1, Reply: e}, For: w.First.Key.String(),
				Late: w.IsLateAnswer() || w.First.Role == join.RunRole,
			})
		}
	}
}

// joinedEvent returns the event that has all parts. Its data goes to the payload store if a part's
// data is there, or if the parts have no room in memory: see parts.go.
func (t joinTask) joinedEvent(s *flow.Step, w *join.Whole) (*event.Event, error) {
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
	if replay := w.First.Event.Get(letters.ReplayAttribute); replay != "" {
		e = e.With(event.Attribute{Name: letters.ReplayAttribute, Value: replay})
	}
	for {
		again, err := t.fill(s, e, w)
		if !again {
			return e, err
		}
	}
}

// Settle marks the parts as gone on.
func (c *lease) Settle(ending flow.Ending) error {
	if c.over || c.holder.Task == nil { // without a holder its task has ended before it came to the parts
		return nil
	}
	if err := backend.IgnoreNotFound(c.term.Finish(c.holder.Context(), c.Claim)); err != nil {
		return err
	}
	if c.over = true; !c.granted {
		c.term.tellEnded(c.Reason)
	}
	c.holder.releasePayloads(ending)
	return nil
}

func (c *lease) note(w *join.Whole) {
	c.late, c.payloads = w.IsLateAnswer(), nil
	for i := range w.Pieces {
		if e := w.Pieces[i].Event; e != nil && e.Payload != nil {
			c.payloads = append(c.payloads, e.Payload)
		}
	}
}

// releasePayloads has the payloads of the parts deleted, which have gone on. A joined event has copies. But a late answer
// and its event go on as they are, so that an earlier task of the same wait may have stored them.
func (t joinTask) releasePayloads(ending flow.Ending) {
	c := t.lease()
	if _, is := c.term.unstored.LoadAndDelete(c.Key); is {
		return // that part has gone on from memory, and its own record may still come again
	}
	mayBeStored := t.Input().Record.Redelivered || c.due && c.Reason == join.Complete
	if c.late && (mayBeStored || ending == flow.DeadLettered || ending == flow.Kept || ending == flow.SetAside) {
		return
	}
	if c.last != nil {
		t.writer.Payloads().Withdraw(c.last.event.Payload)
	}
	for _, p := range c.payloads {
		t.writer.Payloads().ReleasePart(t.co.Discards, p, t.Input().Event.Payload)
	}
}

// Release lets the parts wait on.
func (c *lease) Release() {
	if !c.over {
		c.over = true
		c.term.Release(c.Claim)
	}
}

// tellEnded tells the Observer that a wait has ended.
func (j *term) tellEnded(why join.Reason) {
	o, ok := j.co.Observer.(JoinObserver)
	if s, err := j.host(); ok && err == nil {
		o.Joined(s.Channel, s.Subscription, why)
	}
}
