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

// This file has a task's work at a join. The outcome of a Parallel's branch is a part, and so is an
// event of a Trigger that asks for several types:
//
//	part --+-- another process leads ---> stored in the inbox ---> the task ends
//	       +-- other parts are missing --> stored in the journal --> the task ends
//	       '-- it is the last part ------> the task goes on with the joined event: see joined.go
//
// The last part is not stored: its record is settled only after the joined event is safe, as in any chain.

// RemovedBranch is the name of a part whose step is no longer known.
const RemovedBranch = "(removed)"

// pendingPart is a part that a task has to hand to its join before it does anything else.
type pendingPart struct {
	join.Part
	event *event.Event
	host  string // its UID
	// branches are the branches of its Parallel, by which missing parts are named after an edit.
	branches flow.Steps
	// goesOn: the task has more to do afterwards, and so cannot take on the joined event.
	goesOn bool
	// stored: even the last part is stored, as its step must not run twice.
	stored bool
	// inInbox: the part is the task's own record, in the inbox of the join.
	inInbox bool
}

func (p *pendingPart) Host() string { return p.host }

// Awaits tells history whether the event waits for a late answer, rather than for other parts, and until when.
func (p *pendingPart) Awaits() (answer bool, until time.Time) { return p.AwaitsAnswer(), p.Deadline }

func detourWith(p *pendingPart) engine.Outcome {
	return engine.Outcome{Verdict: engine.MustDetour, Detour: p}
}

// enterJoin is called before a step that belongs to a join. It is undecided if the step is to get the event.
func enterJoin(t Task, s *flow.Step) engine.Outcome {
	e := t.At().Event
	if s.Channel.Trigger != nil {
		return triggerPart(t, s, e)
	}
	if run := flow.ContextOf(e); run.Takers != "" { // a redriven event may be for another step than before
		run.Takers = run.Takers.Without(s.JoinSource())
		e = run.On(e)
		t.SetEvent(e)
	}
	switch ticket, has := ticketAt(s, e); {
	case !has && !s.IsJoined(e) && enteredWithoutJoin(t, s): // an event that only looks joined must not get past the join
	case s.Part.Filter && (!has || entersParallel(t, s)), !has && !isJoined(t, s, e) && !s.PassesOn():
		t.SetEvent(withTicket(s, e, newTicket(t, s)))
	case s.Part.Filter:
	case !has && isJoined(t, s, e):
		return engine.AnsweredWith(e) // a joined event that was a dead letter, and is redriven
	case has && s.PassesOn(): // its subscriber is a channel, which answers nothing
		if to, _ := s.StepFor(t.At().Steps, flow.WayOf(e)); to != s {
			break // the event is for a step that an edit has moved or removed
		}
		p := branchPart(s, ticket, join.Empty, payload.With(e, nil))
		p.goesOn = true
		t.SetEvent(flow.Detached(e))
		return detourWith(p)
	}
	return engine.Outcome{}
}

// enteredWithoutJoin reports whether the event at s, which has no ticket, entered its Parallel before that got its join.
// Other branches may have replied already, so a join would wait in vain.
func enteredWithoutJoin(t Task, s *flow.Step) bool {
	switch {
	case !s.Part.Filter: // else its filter would have given it a ticket
		return t.Chain().Replay == ""
	case s.UID != t.Input().UID, t.At().Travel != flow.Stored, s.Channel.Join == nil: // no entryHeader could say so
		return false
	case flow.HeaderValue(&t.Input().Record.Record, entryHeader) != "":
		return false
	case t.Input().SideLog: // a dead letter for want of a key has failed before it got its ticket
		return !t.Input().IsRedriven()
	}
	_, ours := flow.StoredRun(&t.Input().Record.Record) // other programs write no entryHeader
	return ours
}

// triggerPart makes a part of an event that has come to a Trigger.
func triggerPart(t Task, s *flow.Step, e *event.Event) engine.Outcome {
	slot := slices.Index(s.Join.Types, e.Type)
	if slot < 0 || isJoined(t, s, e) || s.StoppedHere() || engine.UntilDue(e) > 0 {
		return engine.Outcome{} // mostly it is a joined event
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

// isJoined reports whether the join of s has made e. Any sender can write its type and source, so the signed Context has
// to say so. Release c0a5202b does not write that: its joined events come back with signed attempts, or are redriven.
func isJoined(t Task, s *flow.Step, e *event.Event) bool {
	if !s.IsJoined(e) {
		return false
	}
	in := t.Input()
	return flow.ContextOf(e).Joined == e.ID ||
		e == in.Event && (in.Progress != nil && in.Progress.Tried.Attempts > 0 || in.IsRedriven() && t.Chain().Replay == "")
}

// branchPart returns the outcome of a branch as a part. e is its answer, or else gives only attributes and a context.
func branchPart(s *flow.Step, ticket join.Ticket, o join.Outcome, e *event.Event) *pendingPart {
	p := &pendingPart{Part: ticket.Part(o, s.Join.Within, time.Now()), event: withoutTicket(s, e), host: s.Join.Host.UID, stored: s.Unrepeatable}
	if p.Name = s.PartName(); s.Part.Filter && s.Part.Number < len(s.Join.Names) {
		p.Name = s.Join.Names[s.Part.Number]
	}
	p.branches = branchesOf(s, ticket)
	if taker, ok := flow.ContextIn(e).Takers.Find(s.JoinSource()); ok {
		p.Name, p.branches = taker.Name, flow.Steps(taker.Branches)
	}
	return p
}

// Branches turns the outcomes of a Parallel's branches into parts. It implements engine.Branches.
type Branches struct{ Links *Links }

// Answered is undecided unless the answer of s to the event entered, nil for none, ends a branch of a join.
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

// LeftOut returns the outcome of an event whose branch was removed. Its join need not wait for it.
func (b Branches) LeftOut(ctx context.Context, s *flow.Step, e *event.Event) engine.Outcome {
	ticket, joins := ticketAt(s, e)
	if !joins {
		return engine.AnsweredWith(nil)
	}
	p := branchPart(s, ticket, join.Unwanted, payload.With(b.Links.CloseLink(ctx, s, e), nil))
	p.Name, p.branches = RemovedBranch, ""
	return detourWith(p)
}

// Failed notifies the join of an event that has failed for good at s.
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

// failedBranch returns the branch of a join that ends as e fails for good at s: s, or the innermost outer step of a
// nested flow; nil if there is none. The part is nil if the join has heard of an earlier failure.
func failedBranch(v *flow.View, s *flow.Step, e *event.Event, res egress.Result) (*flow.Step, *pendingPart) {
	var outer flow.Return
	for run := flow.ContextOf(e); ; s = outerStep(v, outer, res.Err) {
		switch ticket, has := ticketAt(s, e); {
		case has && ticket.Spent:
			return s, nil
		case has:
			p := branchPart(s, ticket, join.Failed, run.On(payload.With(e, nil).With(outer.Carried...)))
			if _, taken := run.Takers.Find(s.JoinSource()); !taken && outer.UID == "" && errors.Is(res.Err, flow.ErrStepRemoved) {
				p.Name, p.branches = RemovedBranch, "" // s only has the number of the event's step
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

// outerStep also finds the step of a held flow: its join takes the part from its inbox when the flow delivers again.
func outerStep(v *flow.View, to flow.Return, failure error) *flow.Step {
	s, _ := v.StepOf(to)
	if s == nil && !errors.Is(failure, engine.ErrCannotReturn) { // that branch has an answer, which a redrive brings
		s, _ = v.Held().StepOf(to)
	}
	return s
}

// inboxRecord is the detour with which the task of a record in an inbox begins. It is the UID of the host.
type inboxRecord string

func (r inboxRecord) Host() string { return string(r) }

// handIn hands the task's part to its join. The task waits in memory if it cannot: a side log for retries would
// forget that the event is a part.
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
	if !p.inInbox { // else the process that stored the part has told of it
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
			t.Chain().Ran = append(t.Chain().Ran, s.UID) // so that it is retained like the last part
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

// storePart makes a part durable, unless it is the last part: then it returns the wait that the part ends.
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
		if c != nil && t.lease() != nil { // its lease has ended with a former term
			j.Release(c)
			return nil, co.Sides.Publish(t.Context(), host, sidelog.JoinInbox, &rec)
		}
		if c != nil {
			return &lease{Claim: c, term: j, holder: t, last: p}, nil
		}
		j.enqueue(&p.Part, false)
		if now, _ := j.host(); now != nil && isJoiningTrigger(now) && (p.inInbox || now != host) && j.hasFormerKey(now, &p.Part, &rec) {
			j.misplaced.Store(true) // it was made from an older table
		}
		// A process that has taken over may have read the journal before the part was in it.
		if err != nil || j.holds() {
			return nil, err
		}
	}
	if p.inInbox {
		return nil, engine.ErrNotOurs
	}
	return nil, co.Sides.Publish(t.Context(), host, sidelog.JoinInbox, &rec)
}

// mayAdd reports whether the leader's task may add its part to the journal, and go on with the wait if that ends. A run that
// returns to the mailbox that it holds must be there before the mark is: else a crash could leave two copies with different signals.
func (t joinTask) mayAdd(host *flow.Step, p *pendingPart) bool {
	if c := t.lease(); c != nil {
		return p.Role == join.RunRole && c.Key == p.Key
	}
	return !p.goesOn && !p.stored && host.Channel.Namespace == t.Input().Namespace
}

// record returns the record of a part for a side log of host. Afterwards the part's event has the record's payload.
func (p *pendingPart) record(writer TaskWriter, host *flow.Step) (rec backend.Record, err error) {
	rec, p.event, err = writer.RecordFor(host, p.event, p.branches.AppendTo(p.Headers())...)
	rec.Key = ""
	return rec, err
}

// sendToInbox stores a part in the inbox of host, for its leader to take.
func (co *Coordinator) sendToInbox(ctx context.Context, writer TaskWriter, host *flow.Step, p *pendingPart) error {
	rec, err := p.record(writer, host)
	if err != nil {
		return err
	}
	return co.Sides.Publish(ctx, host, sidelog.JoinInbox, &rec)
}

// pieceOf decodes the record of a part.
func (co *Coordinator) pieceOf(r *backend.Record, log string) (p join.Piece, err error) {
	p.Part, _ = join.PartOf(r) // the index has no other records
	p.Branches = string(flow.RecordedSteps(r))
	if p.Event, err = event.FromRecord(r); err != nil {
		return p, err
	}
	co.Codec.Attach(r, log, p.Event)
	if run := flow.RunOf(p.Event); run.Entry == "" { // an older release has stored the part
		run.Entry = p.Key.String()
		p.Event = run.On(p.Event)
	}
	return p, nil
}

// endCopies is called before a part is added to the join of a Trigger. An event that is posted twice is two runs, and one part. Only
// one of its records will be joined, and nothing says which: so history hears now that both have arrived.
func (t joinTask) endCopies(j *term, host *flow.Step, p *pendingPart) {
	if host.Channel.Trigger == nil || p.IsLate() || !j.Knows(&p.Part) {
		return
	}
	t.reporter.Joined(host, p.event)
	recs, err := j.PartHeaders(t.Context(), p.Key)
	if err != nil || len(recs) == 0 {
		return // history holds up no join
	}
	for _, other := range t.co.assemble(host, recs).Pieces {
		if other.ID == p.ID && other.Event != nil {
			t.reporter.Joined(host, other.Event)
		}
	}
}
