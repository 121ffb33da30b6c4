package channel

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/reason"
)

// This file has a task's work at a join. The outcome of a Parallel's branch is a part, and so is an
// event of a Trigger that asks for several types:
//
//	part --+-- another process leads ---> stored in the inbox ---> the task ends
//	       +-- other parts are missing --> stored in the journal --> the task ends
//	       '-- it is the last one -------> the task goes on with the joined event: see joined.go
//
// The last part is not stored: its record is settled only after the joined event is safe, as in any chain.

// entryHeader is on the records of a Parallel that joins, and tells each from all others. All branches make their
// key of it.
const entryHeader = "sidestep-entry"

// markEntry adds the entryHeader to a record of c that has its Dedup. Records made again after a crash get the same.
func markEntry(c *Channel, r *backend.Record) {
	if c.Join != nil && c.Trigger == nil && c.Entrance() {
		r.Header = append(r.Header, backend.Header{Name: entryHeader, Value: join.KeyOf(r.Dedup).String()})
	}
}

// pendingPart is a part that a task has to hand to its join before it does anything else.
type pendingPart struct {
	join.Part
	event *event.Event
	host  string // its UID
	// goesOn: the task has more to do afterwards, and so cannot take on the joined event.
	goesOn bool
	// stored: the part is stored even if it is the last one, as its step must not run twice.
	stored bool
	// inInbox: the part is the task's own record, in the inbox of the join.
	inInbox bool
}

// atJoin is called before each leg at a step that belongs to a join, and while the task has a part or a claim. It
// reports false if the leg is an ordinary one.
func (t *task) atJoin(s *flow.Step) (action, bool) {
	switch {
	case t.at.joining:
		return t.goOnJoined(s), true
	case t.at.part != nil:
		return t.handIn(s), true
	case t.at.leg != ToStep:
	case s.Channel.Trigger != nil:
		return t.triggerPart(s)
	case s.Part.Filter:
		t.in.takeTicket(s, &t.at)
	default:
		return t.enterBranch(s)
	}
	return action{}, false
}

// triggerPart makes a part of an event that has come to a Trigger.
func (t *task) triggerPart(s *flow.Step) (action, bool) {
	e := t.at.event
	slot := slices.Index(s.Join.Types, e.Type)
	if slot < 0 || s.IsJoined(e) || s.StoppedHere() || untilDue(e) > 0 {
		return action{}, false // mostly it is a joined event
	}
	value := s.Join.KeyOf(e)
	if value == "" {
		return t.refuse(s, s.Channel.URL, 0, fmt.Errorf("%w: it has no attribute %s", join.ErrNotJoinable, s.Join.By)), true
	}
	now := time.Now()
	t.at.part = &pendingPart{event: e, host: s.UID, Part: join.Part{
		// Parts that came before the Trigger was edited do not meet later ones: their slots mean other types.
		Key: join.KeyOf(append([]string{value, t.in.replay, s.Join.By}, s.Join.Types...)...),
		ID:  join.EventID(slot, len(s.Join.Types), e.Source, e.ID),

		Since: now, Deadline: now.Add(s.Join.Within), Outcome: join.Arrived, Subject: value, Name: e.Type,
	}}
	return action{}, true
}

// ticketAt returns the ticket that the event at hand has for the Parallel of s.
func (at *legState) ticketAt(s *flow.Step) (join.Ticket, bool) {
	if s.Join == nil || !s.Part.Parallel {
		return join.Ticket{}, false
	}
	return flow.ContextOf(at.event).Joins.Find(s.JoinSource())
}

func withTicket(s *flow.Step, e *event.Event, ticket join.Ticket) *event.Event {
	run := flow.ContextOf(e)
	run.Joins = run.Joins.With(s.JoinSource(), ticket)
	return run.On(e)
}

func withoutTicket(s *flow.Step, e *event.Event) *event.Event {
	run := flow.ContextOf(e)
	run.Joins = run.Joins.Without(s.JoinSource())
	return run.On(e)
}

// takeTicket gives an event the ticket for the branch of s, unless it has one from there.
func (in *input) takeTicket(s *flow.Step, at *legState) {
	entered := s.Part.Filter && !in.r.sideLog && s.UID == in.r.uid
	if _, has := at.ticketAt(s); has && !entered {
		return
	}
	e := at.event
	ticket := join.Ticket{Branch: s.Part.Number, Branches: len(s.Join.Names), Subject: e.ID, Entered: in.rec.Stored}
	if n := at.steps.Len(); n > 0 {
		ticket.Branches = n
	}
	if at := e.DeliverAt(); at.After(ticket.Entered) {
		ticket.Entered = at
	}
	switch entry := flow.HeaderValue(&in.rec.Record, entryHeader); {
	case entered && entry != "":
		ticket.Key = join.KeyOf(entry)
	case entered: // another program has written the record, or the join is newer than it
		ticket.Key = join.KeyOf(string(in.rec.Incarnation), strconv.Itoa(int(in.rec.Partition)), strconv.FormatUint(in.rec.Offset, 10))
	default: // it is replayed, or was in its branch when the join was added
		ticket.Key = join.KeyOf(e.Source, e.ID, in.replay)
	}
	at.event = withTicket(s, e, ticket)
}

// enterBranch is called before the step of a branch is.
func (t *task) enterBranch(s *flow.Step) (action, bool) {
	ticket, has := t.at.ticketAt(s)
	switch {
	case !has && s.IsJoined(t.at.event):
		return t.goOn(s, t.at.event), true // a joined event that was a dead letter, and is redriven
	case !has && !s.PassesOn():
		t.in.takeTicket(s, &t.at)
	case has && s.PassesOn(): // its subscriber is a channel, which answers nothing
		t.at.branchPart(s, ticket, join.Empty, nil).goesOn = true
		t.at.event = flow.WithoutCaller(withoutTicket(s, t.at.event))
		return action{}, true
	}
	return action{}, false
}

// branchPart has the task hand in the outcome of its branch. answer is nil unless one has arrived.
func (at *legState) branchPart(s *flow.Step, ticket join.Ticket, o join.Outcome, answer *event.Event) *pendingPart {
	p := &pendingPart{Part: ticket.Part(o, s.Join.Within, time.Now()), event: answer, host: s.Join.Host.UID, stored: s.Unrepeatable}
	if p.Name = s.StepName(); s.Part.Filter && s.Part.Number < len(s.Join.Names) {
		p.Name = s.Join.Names[s.Part.Number]
	}
	if answer == nil {
		p.event = payload.With(at.event, nil) // for its attributes and its context
	}
	p.event = withoutTicket(s, p.event)
	at.part = p
	return p
}

// branchAnswered is called with the answer of a step that belongs to a join, nil for none. It reports false if the
// answer goes on as any other.
func (at *legState) branchAnswered(s *flow.Step, answer *event.Event) (action, bool) {
	ticket, has := at.ticketAt(s)
	switch {
	case !has, s.Part.Filter && answer != nil:
		return action{}, false
	case s.EntersBranchOverHTTP(ToStep):
		return endAs(Completed), true
	case s.Part.Filter:
		at.branchPart(s, ticket, join.Unwanted, nil)
	case answer == nil:
		at.branchPart(s, ticket, join.Empty, nil)
	default:
		at.branchPart(s, ticket, join.Arrived, answer)
	}
	at.pauses = 0
	return action{}, true
}

// branchFailed is called when an event has failed for good at s, before it becomes a dead letter. It reports whether
// the failure is a part of a join.
func (at *legState) branchFailed(s *flow.Step, res egress.Result) bool {
	ticket, has := at.ticketAt(s)
	if !has {
		return false
	}
	if !ticket.Spent {
		p := at.branchPart(s, ticket, join.Failed, nil)
		if p.goesOn = true; res.Err != nil {
			p.Reason = reason.Of(res.Status, res.Err.Error(), string(res.Body))
		}
	}
	ticket.Spent = true
	at.event = withTicket(s, at.event, ticket)
	if at.reply != nil { // a filter's, which the branch's channel did not take
		at.reply = withTicket(s, at.reply, ticket)
	}
	return true
}

// beginAtJoin is the end of begin: a task of an inbox has a part, or a wait to end. A chain that begins anew gives its
// claim back.
func (t *task) beginAtJoin() {
	switch {
	case t.in.claim != nil && t.in.claim.due:
		t.at.joining = true
		return
	case t.in.claim != nil:
		t.in.claim.term.Release(t.in.claim.Claim)
		t.in.claim = nil
	}
	if t.r.joins {
		p, _ := join.PartOf(&t.in.rec.Record) // see handIn
		t.at.part = &pendingPart{Part: p, event: t.in.head, host: t.r.uid, inInbox: true}
	}
}

// handIn hands the task's part to its join. The task waits in memory if it cannot: a side log for retries would
// forget that the event is a part.
func (t *task) handIn(s *flow.Step) action {
	d, p := t.r.d, t.at.part
	host := t.view.Step(p.host)
	switch {
	case p.inInbox && p.ID.Slots() == 0:
		d.Logger.Error("record is not a part of a join; dropped", "log", t.r.source, "offset", t.in.rec.Offset)
		return endAs(Poisoned)
	case host == nil:
		return t.restart() // the join has left the table
	}
	h := &t.hops.hop
	*h = Hop{
		Leg: ToReply, Travel: t.at.travel, Channel: s.Channel, Subscription: s.Subscription, Event: p.event, Stores: true,
		Start: time.Now(), Dest: sidelog.Name(host, sidelog.JoinInbox), Attempt: t.at.pauses + 1,
		For: p.Key.String(),
	}
	var span Span
	if !p.inInbox { // else the process that stored the part has told of it
		span = d.begin(h)
	}
	err := t.out.storePart(host, p)
	if endPublish(h, err); t.at.joining {
		h.Result.Status = http.StatusOK // not 202, as nothing was stored
	}
	if !p.inInbox {
		d.end(h, span)
	}
	switch {
	case err == nil && t.at.joining:
		t.at.part, t.at.uid = nil, host.UID
		return action{}
	case err == nil && p.goesOn:
		t.at.part = nil
		return action{}
	case err == nil:
		if s.Channel.Trigger != nil {
			t.chain.ran = append(t.chain.ran, s.UID) // so that it is retained like the last part
		}
		return endAs(Replied)
	case t.r.work.Err() != nil, errors.Is(err, errNotOurs):
		return endAs(GivenBack)
	case p.Outcome != join.Arrived, !errors.Is(err, backend.ErrTooLarge) && !errors.Is(err, event.ErrPayloadGone):
		return t.at.waitForBackend()
	case p.inInbox:
		p.event, p.Outcome, p.Reason = payload.With(p.event, nil), join.Lost, err.Error()
		return action{}
	}
	t.at.part = nil
	return t.refuse(s, s.Channel.URL, 0, err)
}

// storePart makes a part durable, or claims the wait that it ends.
func (out *writer) storePart(host *flow.Step, p *pendingPart) error {
	d := out.r.d
	rec, err := out.recordFor(host, p.event, p.Header())
	if err != nil {
		return err
	}
	rec.Key = ""
	if j := d.joins.led(host.UID); j != nil && !p.goesOn && !p.stored && out.in.claim == nil {
		c, err := j.Add(out.r.work, &p.Part, &rec)
		if c != nil {
			out.in.claim = &joinClaim{Claim: c, term: j, from: *out.at}
			out.at.joining = true
			return nil
		}
		// A process that has taken over may have read the journal before the part was in it.
		if err != nil || j.holds() {
			return err
		}
	}
	if p.inInbox {
		return errNotOurs
	}
	return d.sides.Publish(out.r.work, host, sidelog.JoinInbox, &rec)
}

// pieceOf decodes the record of a part.
func (d *Dispatcher) pieceOf(r *backend.Record, log string) (p join.Piece, err error) {
	p.Part, _ = join.PartOf(r) // the index has no other records
	if p.Event, err = event.FromRecord(r); err != nil {
		return p, err
	}
	d.codec.Attach(r, log, p.Event)
	return p, nil
}
