package workflows

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/limits"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// A call with a limit is ready once it has a ticket. Until then it waits in its line: in memory while the run has other calls under way, and
// else with the run in its mailbox. The interpreter knows nothing of that, and no attempt is counted.

// DeclaredLimits implements limits.Declared.
func DeclaredLimits(w *flow.Workflow) iter.Seq2[string, limits.Rule] {
	return func(yield func(string, limits.Rule) bool) {
		for _, l := range workflow.LimitsIn(w.Definition) {
			if !yield(l.Name, limits.Rule{Rate: l.Rate, MaxInFlight: l.MaxInFlight}) {
				return
			}
		}
	}
}

// limitedCalls are the calls of a stint that have a limit, and are not under way.
type limitedCalls struct {
	holder *limits.Holder // nil until there is one
	calls  map[*workflow.Effect]*limitedCall
	lines  []limits.Line // of those that are due, and have no ticket
}

type limitedCall struct {
	line   limits.Line
	ticket *limits.Ticket
}

// lineOf returns the line of a call whose task or target has a limit. The Sender keeps to a target's limits without a key in any case.
func (w *stint) lineOf(e *workflow.Effect) limits.Line {
	target := w.step.Workflow.Targets[e.Target].Target
	if l := e.Limit; l != nil && target.PerKey.By == "" {
		return limits.Line{
			Name: limits.Name{Namespace: w.step.Channel.Namespace, Declared: l.Name}, Key: e.LimitKey, Caller: w.step.Channel.Namespace,
			Rule: limits.Rule{Rate: l.Rate, MaxInFlight: l.MaxInFlight},
		}
	}
	sent, err := event.FromFields([]event.Attribute{{Name: "content-type", Value: event.StructuredContentType}}, e.Event)
	if err != nil {
		sent = new(event.Event) // the call will fail
	}
	return limits.LineAt(w.step.Channel.Namespace, &target, sent)
}

// admit reports whether a call that is due has no limit, or a ticket.
func (w *stint) admit(e *workflow.Effect) bool {
	if target := w.step.Workflow.Targets[e.Target].Target; e.Limit == nil && !target.Limited() {
		return true
	}
	l := &w.limited
	if l.holder == nil {
		woken, _ := w.Input().Ticket.(*limits.Ticket)
		l.holder, l.calls = w.room.Limits.Holder(woken), map[*workflow.Effect]*limitedCall{}
	}
	c := l.calls[e]
	if c == nil {
		c = &limitedCall{line: w.lineOf(e)}
		l.calls[e] = c
	}
	if c.ticket != nil || slices.Contains(l.lines, c.line) {
		return c.ticket != nil
	}
	if w.room.Mailboxes.Leads(w.step.UID) {
		c.ticket = l.holder.Take(c.line)
	}
	if c.ticket == nil && len(l.lines) < workflow.MaxCalls {
		l.lines = append(l.lines, c.line)
	}
	return c.ticket != nil
}

// lineUp ends the tickets that no call wants any more. If the run is busy, its other calls wait in memory.
func (w *stint) lineUp(wanted []*workflow.Effect, busy bool) {
	l := &w.limited
	if l.holder == nil {
		if woken := w.Input().Ticket; woken != nil {
			woken.End()
		}
		return
	}
	for e, c := range l.calls {
		if !slices.Contains(wanted, e) {
			c.ticket.End()
			delete(l.calls, e)
		}
	}
	if busy && w.room.Mailboxes.Leads(w.step.UID) {
		l.holder.WaitIn(l.lines...)
	} else {
		l.holder.WaitIn()
	}
}

// recordLimit notes in the history that the run is stored for a limit.
func (w *stint) recordLimit(step workflow.Step) {
	if i := slices.IndexFunc(step.Effects, func(e *workflow.Effect) bool { return w.limited.calls[e] != nil }); i >= 0 && w.page != nil {
		w.page.Wait(step.Effects[i].Task, history.ForLimit, time.Time{})
		w.tapeStep()
	}
}

// giveTicket hands a call its ticket, if it has a limit.
func (w *stint) giveTicket(c *call) {
	if admitted := w.limited.calls[c.effect]; admitted != nil {
		c.ticket, c.fetching, admitted.ticket = admitted.ticket, w.Fetching(), nil
	}
}

// queueFor bounds how long a request waits for a place. With a ticket only a stop ends that wait: few calls have one, and this one would
// lose its turn.
func (c *call) queueFor(ctx context.Context, req *egress.Request) (leave func()) {
	if c.ticket == nil {
		req.Queue, leave = context.WithTimeoutCause(ctx, egress.PlaceWait, egress.ErrNoPlace)
		return leave
	}
	queue, end := context.WithCancelCause(ctx)
	stop := context.AfterFunc(c.fetching, func() { end(egress.ErrNoPlace) })
	req.Queue, req.Ticket = queue, c.ticket
	return func() {
		stop()
		end(nil)
	}
}

// awaitTurn waits for the turn of a call that no Sender makes. After false the call has its result.
func (c *call) awaitTurn(ctx context.Context) bool {
	if c.ticket == nil {
		return true
	}
	err := c.ticket.Await(ctx, func(bool) error { return nil })
	if err != nil {
		c.result = egress.Result{Err: err, Busy: true, Waited: 1}
	}
	return err == nil
}

// endTicket is called as soon as the call has ended.
func (c *call) endTicket() {
	if c.ticket != nil {
		c.ticket.Answered(&c.result, new(c.policy()))
	}
}
