package waits

import (
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// ticketAt returns e's join.Ticket for the Parallel that contains s.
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

// TakenBy is called when step s has accepted e and will answer later. It returns e's Context. If s is in a joined Parallel, the
// Context records the name of its branch, because an edit may replace s before the answer arrives.
func (Branches) TakenBy(s *flow.Step, e *event.Event) flow.Context {
	run := flow.ContextOf(e)
	if ticket, has := ticketAt(s, e); has {
		run.Takers = run.Takers.With(s.JoinSource(), join.Taker{Name: branchName(s), Branches: string(branchesOf(s, ticket))})
	}
	return run
}

// branchesOf returns the branches of the Parallel that contains s. It returns "" if the number of branches, or the index of s among them,
// has changed since the event entered the Parallel and got its ticket.
func branchesOf(s *flow.Step, ticket join.Ticket) flow.Steps {
	if now := s.Join.Host.Steps(); s.Part.Number == ticket.Branch && now.Len() == ticket.Branches {
		return now
	}
	return ""
}

// entersParallel reports whether the task read its event from the input log of the Parallel that contains s. This includes an event that
// was moved from there to a side log.
func entersParallel(t Task, s *flow.Step) bool {
	return s.Part.Filter && s.UID == t.Input().UID && (!t.Input().SideLog || flow.HeaderValue(&t.Input().Record.Record, entryHeader) != "")
}

// newTicket returns the join.Ticket for the task's event at step s. It says which join the result will go to, and as which branch.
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
	// Records that other programs write have no entryHeader. Use the record's offset in the log instead.
	case entered:
		ticket.Key = join.KeyOf(t.Input().Position()...)
	default: // a resent event, or one passed on in memory, has no entry record, so derive the key from its ID
		ticket.Key = join.KeyOf(e.Source, e.ID, t.Chain().Replay)
	}
	return ticket
}

// spendTicket marks e and the answer (which may be nil) to show that the join was told of this branch's failure. If either fails again, the
// join is not told a second time.
func spendTicket(branch *flow.Step, e, answer *event.Event) (_, _ *event.Event) {
	ticket, _ := ticketAt(branch, e)
	if ticket.Spent = true; answer != nil {
		answer = withTicket(branch, answer, ticket)
	}
	return withTicket(branch, e, ticket), answer
}
