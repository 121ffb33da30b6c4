package waits

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// This file submits parts to a join. A part is the outcome of a Parallel's branch, or an event for a Trigger that joins several
// event types:
//
//	part --+-- another process leads ---> stored in the inbox ---> the task ends
//	       +-- other parts are missing --> stored in the journal --> the task ends
//	       '-- it is the last part ------> the task goes on with the joined event: see joined.go
//
// The last part of a join is used straight from memory, and is not written to the journal. The record that it came from stays unacked until
// the joined event's result is stored, so the backend redelivers it after a crash.

// RemovedBranch is the name of a part whose step is no longer known.
const RemovedBranch = "(removed)"

// pendingPart is an event that is to become a part of a join. The task must submit it before doing anything else.
type pendingPart struct {
	join.Part
	event *event.Event
	host  string // UID of the step that hosts the join
	// branches lists the Parallel's branches, so that missing parts can still be named after an edit.
	branches flow.Steps
	// goesOn means that the task continues with its own event after adding this part, for example to dead-letter it. If the part completes
	// the join, another task must therefore deliver the joined event.
	goesOn bool
	// stored forces the part to be written to a log even if it completes the join, when it would normally be used straight from memory.
	// This keeps a crash from repeating the call that produced the part.
	stored bool
	// inInbox is set if the task read this part from the join's inbox.
	inInbox bool
}

func (p *pendingPart) Host() string { return p.host }

// Awaits reports whether the event waits for a step's late answer rather than for other events, and returns the deadline.
func (p *pendingPart) Awaits() (answer bool, until time.Time) { return p.AwaitsAnswer(), p.Deadline }

func detourWith(p *pendingPart) engine.Outcome {
	return engine.Outcome{Verdict: engine.MustDetour, Detour: p}
}

// enterJoin handles an event that reaches a joining Trigger, or a branch of a joined Parallel. Undecided means: call the step as usual.
func enterJoin(t Task, s *flow.Step) engine.Outcome {
	e := t.At().Event
	if s.Channel.Trigger != nil {
		return triggerPart(t, s, e)
	}
	// A redriven event may still name the branch that it entered last time. Clear that, because it may enter a different branch now.
	if run := flow.ContextOf(e); run.Takers != "" {
		run.Takers = run.Takers.Without(s.JoinSource())
		e = run.On(e)
		t.SetEvent(e)
	}
	switch ticket, has := ticketAt(s, e); {
	case !has && !s.IsJoined(e) && enteredWithoutJoin(t, s): // the event predates the join, so it bypasses it
	case s.Part.Filter && (!has || entersParallel(t, s)), !has && !isJoined(t, s, e) && !s.PassesOn():
		t.SetEvent(withTicket(s, e, newTicket(t, s)))
	case s.Part.Filter:
	case !has && isJoined(t, s, e):
		return engine.AnsweredWith(e) // this is the join's own result, redriven as a dead letter, so just pass it on
	case has && s.PassesOn(): // the branch forwards to a channel and gets no reply, so give the join an empty part now
		if to, _ := s.StepFor(t.At().Steps, flow.WayOf(e)); to != s {
			break // submit no part: the flow has changed, and the event is meant for a different step
		}
		p := branchPart(s, ticket, join.Empty, payload.With(e, nil))
		p.goesOn = true
		t.SetEvent(flow.Detached(e))
		return detourWith(p)
	}
	return engine.Outcome{}
}

// enteredWithoutJoin reports whether the event entered the Parallel before a join was configured. Such an event must bypass the
// join: other branches may have replied already, so the join would never complete. Call this only if the event has no
// join.Ticket.
func enteredWithoutJoin(t Task, s *flow.Step) bool {
	switch {
	// The event is past the branch's filter step, which would have given it a join.Ticket if there had been a join. Events that an operator
	// replays are exempt.
	case !s.Part.Filter:
		return t.Chain().Replay == ""
	case s.UID != t.Input().UID, t.At().Travel != flow.Stored, s.Channel.Join == nil: // a missing entryHeader does not prove that such an event predates the join
		return false
	case flow.HeaderValue(&t.Input().Record.Record, entryHeader) != "":
		return false
	// A redriven event goes to the join. It may have had a join.Ticket, and lost it because the signing key was unavailable.
	case t.Input().SideLog:
		return !t.Input().IsRedriven()
	}
	// This record has no entryHeader, which Sidestep adds whenever the Parallel has a join. So if Sidestep wrote the record, there was no
	// join at the time. If another program wrote it, the missing header proves nothing.
	_, ours := flow.StoredRun(&t.Input().Record.Record)
	return ours
}

// triggerPart sends e to the join of a Trigger that waits for several event types.
func triggerPart(t Task, s *flow.Step, e *event.Event) engine.Outcome {
	slot := slices.Index(s.Join.Types, e.Type)
	if slot < 0 || isJoined(t, s, e) || s.StoppedHere() || engine.UntilDue(e) > 0 {
		return engine.Outcome{} // deliver the event without joining it; usually it is the join's own result
	}
	value := s.Join.KeyOf(e)
	if value == "" {
		return engine.RefusedAt(s.Channel.URL, 0, fmt.Errorf("%w: it has no attribute %s", join.ErrNotJoinable, s.Join.By))
	}
	now := time.Now()
	source, id := partName(e)
	return engine.Outcome{Verdict: engine.MustDetour, Detour: &pendingPart{event: e, host: s.UID, Part: join.Part{
		Key: triggerKey(s.Join.Spec, value, t.Chain().Replay),
		ID:  join.EventID(slot, len(s.Join.Types), source, id),

		Since: now, Deadline: now.Add(s.Join.Within), Outcome: join.Arrived, Subject: value, Name: e.Type,
	}}}
}

// isJoined reports whether e is the output of the join at step s. Any sender can forge the type and source, so it also checks the signed
// field Context.Joined.
func isJoined(t Task, s *flow.Step, e *event.Event) bool {
	if !s.IsJoined(e) {
		return false
	}
	in := t.Input()
	// Accept a retried or redriven event without the field, because an older release (stored format 3) may have joined it.
	return flow.ContextOf(e).Joined == e.ID ||
		e == in.Event && (in.Progress != nil && in.Progress.Tried.Attempts > 0 || in.IsRedriven() && t.Chain().Replay == "")
}

// branchPart turns a branch's outcome into a join part. e is the branch's answer. If there was no answer, e has no data.
func branchPart(s *flow.Step, ticket join.Ticket, o join.Outcome, e *event.Event) *pendingPart {
	p := &pendingPart{Part: ticket.Part(o, s.Join.Within, time.Now()), event: withoutTicket(s, e), host: s.Join.Host.UID, stored: s.Unrepeatable}
	p.Name, p.branches = branchName(s), branchesOf(s, ticket)
	if taker, ok := flow.ContextIn(e).Takers.Find(s.JoinSource()); ok {
		p.Name, p.branches = taker.Name, flow.Steps(taker.Branches)
	}
	return p
}

// branchName returns the name of the part that s, a branch or its filter, contributes to its Parallel's join.
func branchName(s *flow.Step) string {
	if s.Part.Filter && s.Part.Number < len(s.Join.Names) {
		return s.Join.Names[s.Part.Number]
	}
	return s.PartName()
}

// Branches turns the outcomes of a Parallel's branches into parts. It implements engine.Branches.
type Branches struct{ Links *Links }

// Answered is called when step s has answered; the answer may be nil. If that ends a branch of a Parallel with a join, the Outcome sends
// the result to the join. Otherwise the Outcome is zero, and delivery continues as usual.
func (Branches) Answered(s *flow.Step, entered, answer *event.Event) engine.Outcome {
	ticket, has := ticketAt(s, entered)
	how := join.Arrived
	switch {
	case !has, s.Part.Filter && answer != nil:
		return engine.Outcome{}
	case s.EntersBranchOverHTTP(flow.ToStep):
		return engine.EndAs(flow.Completed)
	case s.Part.Filter:
		how, answer = join.Unwanted, payload.With(entered, nil)
	case answer == nil:
		how, answer = join.Empty, payload.With(entered, nil)
	}
	return detourWith(branchPart(s, ticket, how, answer))
}

// LeftOut handles an event whose branch was removed from its Parallel. It tells the join, if any, not to wait for that branch.
func (b Branches) LeftOut(ctx context.Context, s *flow.Step, e *event.Event) engine.Outcome {
	ticket, joins := ticketAt(s, e)
	if !joins {
		return engine.AnsweredWith(nil)
	}
	p := branchPart(s, ticket, join.Unwanted, payload.With(b.Links.CloseLink(ctx, s, e), nil))
	p.Name, p.branches = RemovedBranch, ""
	return detourWith(p)
}

// Failed notifies the join that an event has failed permanently at s.
func (Branches) Failed(v *flow.View, s *flow.Step, f engine.Failing, last egress.Result) engine.Failing {
	branch, p := failedBranch(v, s, f.Event, last)
	if f.InBranch = branch != nil; f.InBranch {
		f.Event, f.Reply = spendTicket(branch, f.Event, f.Reply)
	}
	if p != nil {
		f.Detour = p
	}
	return f
}

// failedBranch finds the join that must learn that e failed at step s. It returns the enclosing branch of a Parallel with a join, or nil.
// That branch may be in an outer flow that called the flow of s. The second result is the failure report for the join, or nil if one was
// sent before.
func failedBranch(v *flow.View, s *flow.Step, e *event.Event, res egress.Result) (*flow.Step, *pendingPart) {
	var outer flow.Return
	for run := flow.ContextOf(e); ; s = outerStep(v, outer, res.Err) {
		switch ticket, has := ticketAt(s, e); {
		case has && ticket.Spent:
			return s, nil
		case has:
			p := branchPart(s, ticket, join.Failed, run.On(payload.With(e, nil).With(outer.Carried...)))
			if _, taken := run.Takers.Find(s.JoinSource()); !taken && outer.UID == "" && errors.Is(res.Err, flow.ErrStepRemoved) {
				p.Name, p.branches = RemovedBranch, "" // do not use the name of s, which only took the removed step's position
			}
			if p.goesOn = true; res.Err != nil {
				p.Reason = history.Reason(res.Status, res.Err.Error(), string(res.Body))
			}
			return s, p
		case run.Returns == "":
			return nil, nil
		}
		outer, run = run.Return()
	}
}

// outerStep returns the step that called a nested flow. The step may be in a removed flow: that flow can still be restored, and its joins
// then continue.
func outerStep(v *flow.View, to flow.Return, failure error) *flow.Step {
	s, _ := v.StepOf(to)
	// Look in removed flows too, so that their join learns that the branch failed. ErrCannotReturn is no such failure: the nested flow
	// produced an answer, but could not hand it back. A redrive can still do so, so that join should keep waiting.
	if s == nil && !errors.Is(failure, engine.ErrCannotReturn) {
		s, _ = v.Held().StepOf(to)
	}
	return s
}

// inboxRecord tells the engine that a task's record came from a join's inbox, and must be added to the join instead of being delivered. Its
// value is the UID of the join's step. It implements engine.Detour.
type inboxRecord string

func (r inboxRecord) Host() string { return string(r) }

// handIn adds the task's event to its join. If that fails, the task stays in memory and retries. Storing the event in the usual retry log
// would lose the fact that it was on its way to the join.
func (t joinTask) handIn(s *flow.Step, p *pendingPart) engine.Outcome {
	co := t.co
	host := t.View().Step(p.host)
	if host == nil && p.goesOn && p.Outcome == join.Failed {
		host = t.View().Held().Step(p.host)
	}
	switch {
	case p.inInbox && p.ID.Slots() == 0:
		co.Logger.Error("record is not a part of a join; dropped", "log", t.Input().Log, "offset", t.Input().Record.Offset)
		return engine.EndAs(flow.Poisoned)
	case host == nil:
		return engine.Outcome{Verdict: engine.StepGone}
	case p.Role == join.HeardRole:
		return t.hear(host, p)
	}
	h := t.reporter.Hop(s, flow.ToReply, sidelog.Name(host, sidelog.JoinInbox), p.event)
	h.Stores, h.Attempt, h.For, h.Late = true, t.At().Pauses+1, p.Key.String(), p.AwaitsAnswer()
	var span engine.Span
	if !p.inInbox { // trace only new parts; one from the inbox was traced by the process that stored it
		span = co.Engine.BeginHop(h)
	}
	ended, err := t.storePart(host, p)
	if engine.EndPublish(h, err); ended != nil {
		h.Result.Status = http.StatusOK // not 202, as nothing was stored
	}
	if !p.inInbox {
		co.Engine.EndHop(h, span)
	}
	switch {
	case ended != nil:
		return engine.Outcome{Verdict: engine.LeaseTaken, Detour: ended}
	case err == nil && p.goesOn:
		return engine.Outcome{Verdict: engine.DetourDone}
	case err == nil:
		if s.Channel.Trigger != nil {
			t.Chain().Ran = append(t.Chain().Ran, s.UID) // count the step as run, so that the event is retained for replay
		}
		return engine.EndAs(flow.Replied)
	case t.Context().Err() != nil, errors.Is(err, engine.ErrNotOurs):
		return engine.EndAs(flow.GivenBack)
	case p.Outcome != join.Arrived, !engine.RefusedForGood(err):
		return engine.Outcome{Verdict: engine.BackendAway}
	case p.inInbox:
		p.event, p.Outcome, p.Reason = payload.With(p.event, nil), join.Lost, err.Error()
		return engine.Outcome{}
	}
	return engine.RefusedAt(s.Channel.URL, 0, err)
}

// storePart stores p for its join, and returns nil. If p is the last missing part, it is not stored. The task then gets a lease, the
// exclusive right to process all the parts.
func (t joinTask) storePart(host *flow.Step, p *pendingPart) (*lease, error) {
	co := t.co
	if p.inInbox && p.IsAnswer() && co.Claims != nil {
		return t.storeAnswer(host, p)
	}
	rec, err := p.record(t.writer, host)
	if err != nil {
		return nil, err
	}
	if j := co.terms.led(host.UID); j != nil && t.mayAdd(host, p) {
		t.endCopies(j, host, p)
		c, err := j.Add(t.Context(), &p.Part, &rec)
		if err != nil && p.event.Payload != nil {
			j.unstored.Store(p.Key, true)
		}
		// p completes its wait, but this task is already ending a wait, and can handle only one. Send p to the inbox, so that a new task
		// gets it.
		if c != nil && t.lease() != nil {
			j.Release(c)
			return nil, co.Sides.Publish(t.Context(), host, sidelog.JoinInbox, &rec)
		}
		if c != nil {
			return &lease{Claim: c, term: j, holder: t, last: p}, nil
		}
		j.enqueue(&p.Part, false)
		if now, _ := j.host(); now != nil && isJoiningTrigger(now) && (p.inInbox || now != host) && j.hasFormerKey(now, &p.Part, &rec) {
			j.misplaced.Store(true) // the Trigger changed after the key was computed, so ask followEdits to move the part
		}
		// If this process lost the leadership meanwhile, the new leader may have read the journal before our write. In that case go on
		// below, so that it gets the part through the inbox.
		if err != nil || j.holds() {
			return nil, err
		}
	}
	if p.inInbox {
		return nil, engine.ErrNotOurs
	}
	return nil, co.Sides.Publish(t.Context(), host, sidelog.JoinInbox, &rec)
}

// mayAdd reports whether the task may write p straight to the journal, instead of sending it through the inbox.
func (t joinTask) mayAdd(host *flow.Step, p *pendingPart) bool {
	if c := t.lease(); c != nil {
		// A workflow run that was woken and now waits again must write directly. Its new state has to be in the journal before the old
		// state is removed, or a crash could leave two diverging copies of the run.
		return p.Role == join.RunRole && c.Key == p.Key
	}
	return !p.goesOn && !p.stored && host.Channel.Namespace == t.Input().Namespace
}

// record encodes the part for a side log of the join's step (host), and updates p.event to refer to the record's payload.
func (p *pendingPart) record(writer TaskWriter, host *flow.Step) (rec backend.Record, err error) {
	rec, p.event, err = writer.RecordFor(host, p.event, p.branches.AppendTo(p.Headers())...)
	rec.Key = ""
	return rec, err
}

// sendToInbox stores p in the given step's inbox log. The process that leads the step's join reads p from there.
func (co *Coordinator) sendToInbox(ctx context.Context, writer TaskWriter, host *flow.Step, p *pendingPart) error {
	rec, err := p.record(writer, host)
	if err != nil {
		return err
	}
	return co.Sides.Publish(ctx, host, sidelog.JoinInbox, &rec)
}

func (co *Coordinator) pieceOf(r *backend.Record, log string) (p join.Piece, err error) {
	p.Part, _ = join.PartOf(r) // cannot fail: the journal indexes only parts
	p.Branches = string(flow.RecordedSteps(r))
	if p.Event, err = event.FromRecord(r); err != nil {
		return p, err
	}
	co.Codec.Attach(r, log, p.Event)
	if run := flow.RunOf(p.Event); run.Entry == "" { // older releases stored no run ID, so use the join key as one
		run.Entry = p.Key.String()
		p.Event = run.On(p.Event)
	}
	return p, nil
}

// endCopies handles an event that reaches a Trigger's join twice. Each copy has its own run in history. The join uses only one copy, so the
// other run would show as unfinished forever. We cannot tell which copy it will use, so both runs are marked as joined now.
func (t joinTask) endCopies(j *term, host *flow.Step, p *pendingPart) {
	if host.Channel.Trigger == nil || p.IsLate() || !j.Knows(&p.Part) {
		return
	}
	t.reporter.Joined(host, p.event)
	recs, err := j.PartHeaders(t.Context(), p.Key)
	if err != nil || len(recs) == 0 {
		return // a failure to record history must not block the join
	}
	for _, other := range t.co.assemble(host, recs).Pieces {
		if other.ID == p.ID && other.Event != nil {
			t.reporter.Joined(host, other.Event)
		}
	}
}
