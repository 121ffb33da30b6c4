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

// When a wait ends, one task combines the collected events (parts) into one event, and processes that at the step that owns the join:
//
//   - In a Parallel, the joined event is passed on as if it were the first branch's answer.
//   - At a Trigger, it is delivered to the subscriber.
//   - If the join failed, for example because parts are missing, it becomes a dead letter.
//
// The task then marks the wait as ended in the journal, and acks its own record. After a crash before that mark, the parts are joined
// again, with the same event id.

// lease is a task's exclusive right to end a wait. It implements engine.Lease.
type lease struct {
	*join.Claim
	term   *term
	holder joinTask
	// over is set once the lease is settled, released or postponed.
	over bool
	// due is set if the leader started the task just to end this wait, for example at its deadline. Such a task has no real record.
	due bool
	// granted means that the event was only waiting for a rate or concurrency limit, and now has its permit. The JoinObserver is not told
	// of such waits.
	granted bool
	// dueSince is when the waiting workflow run became ready to resume.
	dueSince time.Time
	id       string
	// charged is how many bytes of the memory budget the task holds for the parts.
	charged int64
	// last is the event whose arrival completed the wait. It is nil if the wait ended in another way, such as a timeout.
	last *pendingPart
	// payloads holds the payloads of all events in the wait.
	payloads []event.Payload
	late     bool // the wait is for a late answer
	// woken is the workflow run after it received the answers and events that woke it. It is nil if a crash would lose this state, which is
	// the case if the run resumed without having been stored.
	woken *event.Event
	// signals holds the answers and events that woke the workflow run, and the stored run itself.
	signals []join.Piece
}

// lease returns the task's lease, or nil.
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

// CheckLease checks that this process still leads the join that granted l. If so, it returns the zero Outcome. Otherwise it returns an
// Outcome that makes the task give up the lease.
func CheckLease(l engine.Lease) engine.Outcome {
	switch c, is := l.(*lease); {
	case !is || c.term.holds():
		return engine.Outcome{}
	case c.due || c.last.inInbox:
		return engine.EndAs(flow.GivenBack)
	}
	return engine.Outcome{Verdict: engine.LeaseLost}
}

// JoinObserver is an optional interface for an Observer that wants to be notified when waits end.
type JoinObserver interface {
	flow.Observer
	// Joined is called when a wait ends in the join hosted by subscription s.
	Joined(c *flow.Channel, s *flow.Subscription, why join.Reason)
}

// makeJoined reads the parts of the wait that this task is ending, and combines them into one event. s is the join's step.
func (t joinTask) makeJoined(s *flow.Step) engine.Outcome {
	c := t.lease()
	if s.Workflow != nil {
		t.recipient.Release() // free the in-memory run, which is read back as one of the parts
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
			t.releaseParts(c.charged) // free the memory, since the retry may be a long way off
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
		return engine.EndAs(flow.Completed) // the parts came after the join ended and carry no answers, so drop them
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
	t.reportJoined(s, whole, e)
	if c.Reason == join.Late {
		e = flow.Detached(e) // detach late parts from the run, which already continued with the parts that were on time
	}
	incomplete := c.Reason == join.Late || c.Reason == join.Full || c.Reason == join.Edited ||
		c.Reason == join.TimedOut && (s.Join == nil || !s.Join.Continue)
	// The joined event may reach this join again, through a redrive or because the Trigger matches its type. Mark it as already joined.
	if incomplete || s.Join != nil && slices.Contains(s.Join.Types, join.Type) {
		run := flow.ContextOf(e)
		run.Joined = e.ID
		e = run.On(e)
	}
	var o engine.Outcome // stays Undecided at a Trigger, so that its step receives the joined event
	if s.Channel.Trigger == nil {
		o = engine.AnsweredWith(e)
	}
	if incomplete {
		why, answer := &join.IncompleteError{Reason: c.Reason, Whole: whole}, o.Answer
		if o = engine.FailedAt(s.Channel.URL, egress.Result{Body: []byte(why.Error()), Err: why}); answer != nil {
			o.Answer = flow.WithoutCaller(answer) // a redrive sends this answer to the step's reply destination
		}
	}
	return o.At(s, engine.Position{Event: e, Travel: flow.Stored})
}

// checkKey turns o into a failure if o's event was signed with an unknown key, because we cannot trust where it says to go next. The dead
// letter includes the joined event or the callback's answer, so that a redrive can forward it.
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

// reportJoined tells the Observer that each part led to the joined event e, so that a run can be traced across the join.
func (t joinTask) reportJoined(s *flow.Step, w *join.Whole, e *event.Event) {
	dest, now := sidelog.Name(s, sidelog.JoinJournal), time.Now()
	for i := range w.Pieces {
		if i > 0 && w.IsLateAnswer() && !w.Pieces[i].Since.Before(w.Pieces[0].Since) {
			// This is a callback's answer, and the Observer already knows of the event that waited for it. Reporting both would make one
			// run look like two branches.
			continue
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

// joinedEvent combines all parts into one event. Its data is written to the payload store if any part's data is stored there, or
// if the parts do not fit in memory. See parts.go.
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

// Settle marks the leased parts as consumed.
func (c *lease) Settle(ending flow.Ending) error {
	if c.over || c.holder.Task == nil { // holder is unset if the task ended before it read the parts
		return nil
	}
	if err := backend.IgnoreNotFound(c.term.Finish(c.holder.Context(), c.Claim)); err != nil {
		return err
	}
	if c.over = true; !c.granted {
		c.term.reportEnded(c.Reason)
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

// releasePayloads schedules the deletion of the parts' payloads, since the joined event has its own copy of the data.
func (t joinTask) releasePayloads(ending flow.Ending) {
	c := t.lease()
	if _, is := c.term.unstored.LoadAndDelete(c.Key); is {
		return // keep the payloads: storing one part failed, so its record may be redelivered and need its payload
	}
	// A callback's answer is forwarded without copying its data. So keep the payloads if a stored record may still refer to them.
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

// Release gives up the lease, so that the parts keep waiting.
func (c *lease) Release() {
	if !c.over {
		c.over = true
		c.term.Release(c.Claim)
	}
}

func (j *term) reportEnded(why join.Reason) {
	o, ok := j.co.Observer.(JoinObserver)
	if s, err := j.host(); ok && err == nil {
		o.Joined(s.Channel, s.Subscription, why)
	}
}
