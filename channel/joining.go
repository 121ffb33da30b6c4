package channel

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/reason"
)

// This file has a task's work at a join. The outcome of a Parallel's branch is a part, and so is an
// event of a Trigger that asks for several types:
//
//	part --+-- another process leads ---> stored in the inbox ---> the task ends
//	       +-- other parts are missing --> stored in the journal --> the task ends
//	       '-- it is the last part ------> the task goes on with the joined event: see joined.go
//
// The last part is not stored: its record is settled only after the joined event is safe, as in any chain.

// entryHeader is on the records of a Parallel that joins, and tells each event from all others. All branches make
// their key of it.
const entryHeader = "sidestep-entry"

// removedBranch is the name of a part whose step is no longer known.
const removedBranch = "(removed)"

// markEntry adds the entryHeader to a record of c that has its Dedup. Copies of an event get the same, wherever a crash has
// stored them: a step that answers late answers only the first copy, so the copies' parts have to meet.
func markEntry(c *Channel, r *backend.Record) {
	if c.Join == nil || c.Trigger != nil || !c.Entrance() {
		return
	}
	key := join.KeyOf(r.Dedup)
	if run, ok := flow.StoredRun(r); ok && run.Entry != "" {
		key = run.WaitKey(run.Scope)
	}
	r.Header = append(r.Header, backend.Header{Name: entryHeader, Value: key.String()})
}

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

// enterJoin is called before a step that belongs to a join. It is undecided if the step is to get the event.
func (t *task) enterJoin(s *flow.Step) outcome {
	e := t.at.event
	if s.Channel.Trigger != nil {
		return t.triggerPart(s, e)
	}
	if run := flow.ContextOf(e); run.Takers != "" { // a redriven event may be for another step than before
		run.Takers = run.Takers.Without(s.JoinSource())
		e = run.On(e)
		t.mark(e)
	}
	switch ticket, has := ticketAt(s, e); {
	case !has && !t.in.isJoined(s, e) && t.enteredWithoutJoin(s):
	case s.Part.Filter && (!has || t.in.entersParallel(s)), !has && !t.in.isJoined(s, e) && !s.PassesOn():
		t.mark(withTicket(s, e, t.in.newTicket(s, &t.at)))
	case s.Part.Filter:
	case !has && t.in.isJoined(s, e):
		return answeredWith(e) // a joined event that was a dead letter, and is redriven
	case has && s.PassesOn(): // its subscriber is a channel, which answers nothing
		if to, _ := s.StepFor(t.at.steps, flow.WayOf(e)); to != s {
			break // the event is for a step that an edit has moved or removed
		}
		p := branchPart(s, ticket, join.Empty, payload.With(e, nil))
		p.goesOn = true
		t.mark(flow.Detached(e))
		return outcome{verdict: becamePart, part: p}
	}
	return outcome{}
}

// enteredWithoutJoin reports whether the event at s, which has no ticket, entered its Parallel before that got its join.
// Other branches may have replied already, so a join would wait in vain.
func (t *task) enteredWithoutJoin(s *flow.Step) bool {
	in := &t.in
	switch {
	case !s.Part.Filter: // else its filter would have given it a ticket
		return in.replay == ""
	case s.UID != in.r.uid, t.at.travel != Stored, s.Channel.Join == nil: // no entryHeader could say so
		return false
	case flow.HeaderValue(&in.rec.Record, entryHeader) != "":
		return false
	case in.r.sideLog: // a dead letter for want of a key has failed before it got its ticket
		return !in.isRedriven()
	}
	_, ours := flow.StoredRun(&in.rec.Record) // other programs write no entryHeader
	return ours
}

// triggerPart makes a part of an event that has come to a Trigger.
func (t *task) triggerPart(s *flow.Step, e *event.Event) outcome {
	slot := slices.Index(s.Join.Types, e.Type)
	if slot < 0 || t.in.isJoined(s, e) || s.StoppedHere() || untilDue(e) > 0 {
		return outcome{} // mostly it is a joined event
	}
	value := s.Join.KeyOf(e)
	if value == "" {
		return refusedAt(s.Channel.URL, 0, fmt.Errorf("%w: it has no attribute %s", join.ErrNotJoinable, s.Join.By))
	}
	now := time.Now()
	source, id := partName(e)
	return outcome{verdict: becamePart, part: &pendingPart{event: e, host: s.UID, Part: join.Part{
		Key: triggerKey(s.Join.Spec, value, t.in.replay),
		ID:  join.EventID(slot, len(s.Join.Types), source, id),

		Since: now, Deadline: now.Add(s.Join.Within), Outcome: join.Arrived, Subject: value, Name: e.Type,
	}}}
}

// triggerKey returns the key of the parts whose attribute has a value. It has the types, as a part's slot is the number of
// its type: after an edit the leader gives waiting parts their new key.
func triggerKey(spec *join.Spec, value, replay string) join.Key {
	return join.KeyOf(append([]string{value, replay, spec.By}, spec.Types...)...)
}

// isJoined reports whether the join of s has made e. Any sender can write its type and source, so the signed Context has
// to say so. Release c0a5202b does not write that: its joined events come back with signed attempts, or are redriven.
func (in *input) isJoined(s *flow.Step, e *event.Event) bool {
	if !s.IsJoined(e) {
		return false
	}
	_, _, purpose, _ := backend.ParseSideLog(in.r.source)
	return flow.ContextOf(e).Joined == e.ID ||
		e == in.head && (in.progress != nil && in.progress.Tried.Attempts > 0 || purpose == sidelog.Redriven && in.replay == "")
}

// ticketAt returns the ticket that e has for the Parallel of s.
func ticketAt(s *flow.Step, e *event.Event) (join.Ticket, bool) {
	if s == nil || s.Join == nil || !s.Part.Parallel {
		return join.Ticket{}, false
	}
	return flow.ContextOf(e).Joins.Find(s.JoinSource())
}

func withTicket(s *flow.Step, e *event.Event, ticket join.Ticket) *event.Event {
	run := flow.ContextOf(e)
	run.Joins = run.Joins.With(s.JoinSource(), ticket)
	return run.On(e)
}

func withoutTicket(s *flow.Step, e *event.Event) *event.Event {
	run := flow.ContextOf(e)
	run.Joins, run.Takers = run.Joins.Without(s.JoinSource()), run.Takers.Without(s.JoinSource())
	return run.On(e)
}

// takenBy returns the Context of an event that s answers later. If s is a branch of a join, its part keeps the name of s.
func takenBy(s *flow.Step, e *event.Event) flow.Context {
	run := flow.ContextOf(e)
	if ticket, has := ticketAt(s, e); has && s.IsBranch() {
		run.Takers = run.Takers.With(s.JoinSource(), join.Taker{Name: s.PartName(), Branches: string(branchesOf(s, ticket))})
	}
	return run
}

// branchesOf returns the branches that a ticket at s has counted; "" if an edit has visibly changed them.
func branchesOf(s *flow.Step, ticket join.Ticket) flow.Steps {
	if now := s.Join.Host.Steps(); s.Part.Number == ticket.Branch && now.Len() == ticket.Branches {
		return now
	}
	return ""
}

// entersParallel reports whether an event has entered the Parallel of s with this record. A move may have
// carried it into a side log.
func (in *input) entersParallel(s *flow.Step) bool {
	return s.Part.Filter && s.UID == in.r.uid && (!in.r.sideLog || flow.HeaderValue(&in.rec.Record, entryHeader) != "")
}

// newTicket returns the ticket of an event for the branch of s.
func (in *input) newTicket(s *flow.Step, at *legState) join.Ticket {
	e, entered := at.event, in.entersParallel(s)
	ticket := join.Ticket{Branch: s.Part.Number, Branches: len(s.Join.Names), Subject: e.ID, Entered: in.rec.Stored}
	if n := at.steps.Len(); n > 0 {
		ticket.Branches = n
	}
	if due := e.DeliverAt(); due.After(ticket.Entered) {
		ticket.Entered = due
	}
	switch entry := flow.HeaderValue(&in.rec.Record, entryHeader); {
	case entered && entry != "":
		ticket.Key = join.KeyOf(entry)
	case entered: // another program has written the record
		ticket.Key = join.KeyOf(in.position()...)
	default: // it is sent again, or has skipped the store
		ticket.Key = join.KeyOf(e.Source, e.ID, in.replay)
	}
	return ticket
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

// branchAnswered is undecided unless the answer of s to the event entered, nil for none, ends a branch of a join.
func branchAnswered(s *flow.Step, entered, answer *event.Event) outcome {
	ticket, has := ticketAt(s, entered)
	how := join.Arrived
	switch {
	case !has, s.Part.Filter && answer != nil:
		return outcome{}
	case s.EntersBranchOverHTTP(ToStep):
		return endAs(Completed)
	case s.Part.Filter:
		how, answer = join.Unwanted, payload.With(entered, nil)
	case answer == nil:
		how, answer = join.Empty, payload.With(entered, nil)
	}
	return outcome{verdict: becamePart, part: branchPart(s, ticket, how, answer)}
}

// failedBranch returns the branch of a join that ends as e fails for good at s: s, or the innermost outer step of a
// nested flow; nil if there is none. The part is nil if the join has heard of an earlier failure.
func failedBranch(v *View, s *flow.Step, e *event.Event, res egress.Result) (*flow.Step, *pendingPart) {
	var outer flow.Return
	for run := flow.ContextOf(e); ; s, _ = v.StepOf(outer) {
		switch ticket, has := ticketAt(s, e); {
		case has && ticket.Spent:
			return s, nil
		case has:
			p := branchPart(s, ticket, join.Failed, run.On(payload.With(e, nil).With(outer.Carried...)))
			if _, taken := run.Takers.Find(s.JoinSource()); !taken && outer.UID == "" && errors.Is(res.Err, flow.ErrStepRemoved) {
				p.Name, p.branches = removedBranch, "" // s only has the number of the event's step
			}
			if p.goesOn = true; res.Err != nil {
				p.Reason = reason.Of(res.Status, res.Err.Error(), string(res.Body))
			}
			return s, p
		case run.Returns == "":
			return nil, nil
		}
		outer, run = run.Return()
	}
}

// spendTicket notes on a failed event, and on a filter's answer that was not taken, that their join knows of the failure.
func spendTicket(branch *flow.Step, e, answer *event.Event) (_, _ *event.Event) {
	ticket, _ := ticketAt(branch, e)
	if ticket.Spent = true; answer != nil {
		answer = withTicket(branch, answer, ticket)
	}
	return withTicket(branch, e, ticket), answer
}

// inboxPart returns the task's record as a part if it is in the inbox of a join, else nil.
func (in *input) inboxPart() *pendingPart {
	if !in.r.joins {
		return nil
	}
	p, _ := join.PartOf(&in.rec.Record) // see handIn
	return &pendingPart{Part: p, event: in.head, host: in.r.uid, branches: in.steps, inInbox: true}
}

// handIn hands the task's part to its join. The task waits in memory if it cannot: a side log for retries would
// forget that the event is a part.
func (t *task) handIn(s *flow.Step) outcome {
	d, p := t.r.d, t.at.part
	host := t.view.Step(p.host)
	switch {
	case p.inInbox && p.ID.Slots() == 0:
		d.Logger.Error("record is not a part of a join; dropped", "log", t.r.source, "offset", t.in.rec.Offset)
		return endAs(Poisoned)
	case host == nil:
		return outcome{verdict: stepGone}
	case p.Role == join.HeardRole:
		return t.hear(host, p)
	}
	h := t.hops.write(s, ToReply, sidelog.Name(host, sidelog.JoinInbox), p.event)
	h.For, h.Late = p.Key.String(), p.AwaitsAnswer()
	var span Span
	if !p.inInbox { // else the process that stored the part has told of it
		span = d.begin(h)
	}
	ended, err := t.out.storePart(host, p)
	if endPublish(h, err); ended != nil {
		h.Result.Status = http.StatusOK // not 202, as nothing was stored
	}
	if !p.inInbox {
		d.end(h, span)
	}
	switch {
	case ended != nil:
		t.in.wait = ended
		return outcome{verdict: partIsLast}
	case err == nil && p.goesOn:
		return outcome{verdict: partStored}
	case err == nil:
		if s.Channel.Trigger != nil {
			t.chain.ran = append(t.chain.ran, s.UID) // so that it is retained like the last part
		}
		return endAs(Replied)
	case t.r.work.Err() != nil, errors.Is(err, errNotOurs):
		return endAs(GivenBack)
	case p.Outcome != join.Arrived, !refusedForGood(err):
		return outcome{verdict: backendAway}
	case p.inInbox:
		p.event, p.Outcome, p.Reason = payload.With(p.event, nil), join.Lost, err.Error()
		return outcome{}
	}
	return refusedAt(s.Channel.URL, 0, err)
}

func refusedForGood(err error) bool {
	return errors.Is(err, backend.ErrTooLarge) || errors.Is(err, event.ErrPayloadGone)
}

// storePart makes a part durable, unless it is the last part: then it returns the wait that the part ends.
func (out *writer) storePart(host *flow.Step, p *pendingPart) (*heldWait, error) {
	d := out.r.d
	if p.inInbox && p.IsAnswer() && d.Claims != nil {
		return out.storeAnswer(host, p)
	}
	rec, err := out.partRecord(host, p)
	if err != nil {
		return nil, err
	}
	if j := d.joins.led(host.UID); j != nil && out.mayAdd(host, p) {
		c, err := j.Add(out.r.work, &p.Part, &rec)
		if c != nil && out.in.wait != nil { // its claim has ended with a former term
			j.Release(c)
			return nil, d.sides.Publish(out.r.work, host, sidelog.JoinInbox, &rec)
		}
		if c != nil {
			return &heldWait{Claim: c, term: j, from: *out.at, last: p.event.Payload}, nil
		}
		if now, _ := j.host(); now != nil && isJoiningTrigger(now) && (p.inInbox || now != host) && j.hasFormerKey(now, &p.Part, &rec) {
			j.misplaced.Store(true) // it was made from an older table
		}
		// A process that has taken over may have read the journal before the part was in it.
		if err != nil || j.holds() {
			return nil, err
		}
	}
	if p.inInbox {
		return nil, errNotOurs
	}
	return nil, d.sides.Publish(out.r.work, host, sidelog.JoinInbox, &rec)
}

// mayAdd reports whether the leader's task may add its part to the journal, and go on with the wait if that ends. A run that
// returns to the mailbox that it holds must be there before the mark is: else a crash could leave two copies with other letters.
func (out *writer) mayAdd(host *flow.Step, p *pendingPart) bool {
	if c := out.in.wait; c != nil {
		return p.Role == join.RunRole && c.Key == p.Key
	}
	return !p.goesOn && !p.stored && !out.r.isForeign(host)
}

// partRecord returns the record of a part for a side log of host. Afterwards the part's event has the record's payload.
func (out *writer) partRecord(host *flow.Step, p *pendingPart) (rec backend.Record, err error) {
	if p.event, err = out.rehome(host.Channel, p.event); err == nil {
		rec, err = out.recordFor(host, p.event, p.branches.AppendTo([]backend.Header{p.Header()})...)
	}
	rec.Key = ""
	return rec, err
}

// pieceOf decodes the record of a part.
func (d *Dispatcher) pieceOf(r *backend.Record, log string) (p join.Piece, err error) {
	p.Part, _ = join.PartOf(r) // the index has no other records
	p.Branches = string(flow.RecordedSteps(r))
	if p.Event, err = event.FromRecord(r); err != nil {
		return p, err
	}
	d.codec.Attach(r, log, p.Event)
	if run := flow.RunOf(p.Event); run.Entry == "" { // an older release has stored the part
		run.Entry = p.Key.String()
		p.Event = run.On(p.Event)
	}
	return p, nil
}
