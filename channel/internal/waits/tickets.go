package waits

import (
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
)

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

// TakenBy returns the Context of an event that s answers later. If s is a branch of a join, its part keeps the name of s.
func (Branches) TakenBy(s *flow.Step, e *event.Event) flow.Context {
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
func entersParallel(t Task, s *flow.Step) bool {
	return s.Part.Filter && s.UID == t.Input().UID && (!t.Input().SideLog || flow.HeaderValue(&t.Input().Record.Record, entryHeader) != "")
}

// newTicket returns the ticket of an event for the branch of s.
func newTicket(t Task, s *flow.Step) join.Ticket {
	e, entered := t.At().Event, entersParallel(t, s)
	ticket := join.Ticket{Branch: s.Part.Number, Branches: len(s.Join.Names), Subject: e.ID, Entered: t.Input().Record.Stored}
	if n := t.At().Steps.Len(); n > 0 {
		ticket.Branches = n
	}
	if due := e.DeliverAt(); due.After(ticket.Entered) {
		ticket.Entered = due
	}
	switch entry := flow.HeaderValue(&t.Input().Record.Record, entryHeader); {
	case entered && entry != "":
		ticket.Key = join.KeyOf(entry)
	case entered: // another program has written the record
		ticket.Key = join.KeyOf(t.Input().Position()...)
	default: // it is sent again, or has skipped the store
		ticket.Key = join.KeyOf(e.Source, e.ID, t.Chain().Replay)
	}
	return ticket
}

// spendTicket notes on a failed event, and on a filter's answer that was not taken, that their join knows of the failure.
func spendTicket(branch *flow.Step, e, answer *event.Event) (_, _ *event.Event) {
	ticket, _ := ticketAt(branch, e)
	if ticket.Spent = true; answer != nil {
		answer = withTicket(branch, answer, ticket)
	}
	return withTicket(branch, e, ticket), answer
}
