package channel

import (
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/engine/workflow"
)

// This file brings the events of a Broker to the runs that listen:
//
//	Broker --> the workflow's log --hear--> a part for each filter that wants it --forwardEvents--> mailboxes
//
// The event shares the log with those that start runs, so a backlog never puts it far ahead of its run.

// asHeard returns an event of a Broker as it is stored for the listens of a workflow.
func asHeard(e *event.Event) *event.Event {
	return flow.Context{Run: flow.RunOf(e), Heard: true}.On(e)
}

// hear hands the event at hand to the join, once for each filter that wants it.
func (t *task) hear(s *flow.Step) outcome {
	if t.in.ahead != nil && !t.in.hasRecord() {
		return endAs(GivenBack)
	}
	parts, err := t.partsOfEvent(s)
	switch {
	case t.r.work.Err() != nil:
		return endAs(GivenBack)
	case errors.Is(err, event.ErrPayloadUnavailable):
		return outcome{verdict: storeAway}
	case errors.Is(err, egress.ErrAnswerTooLarge):
		return refusedAt("", 0, workflow.TooLarge("the event for a listen"))
	case err != nil:
		return refusedAt("", 0, err)
	case len(parts) == 0:
		return endAs(Completed)
	}
	payload.Share(t.at.event) // any number of runs may get it
	e := flow.ContextOf(t.at.event).OnlyRun().On(t.at.event)
	for _, p := range parts[1:] {
		if _, err := t.out.storePart(s, &pendingPart{Part: p, event: e, host: s.UID, stored: true}); err != nil {
			return outcome{verdict: backendAway}
		}
	}
	return outcome{verdict: becamePart, part: &pendingPart{Part: parts[0], event: e, host: s.UID}}
}

func (t *task) partsOfEvent(s *flow.Step) (parts []join.Part, _ error) {
	var memory runMemory
	memory.begin(t.r.d.Budget, t.in.charged)
	reserved := reservation{of: &memory}
	defer reserved.release()
	e := t.at.event
	data, err := readData(t.r.work, e, workflow.MaxData, &reserved)
	if err != nil {
		return nil, err
	}
	message := messageOf(e, data)
	for _, l := range s.Workflow.Listens {
		f, err := t.r.d.workflows.filter(l.Filter)
		if err != nil {
			return nil, err
		}
		var name string
		t.r.d.workflows.compute(func() { name = f.Name(message, time.Now) })
		if key, wanted := join.ParseKey(name); wanted {
			until := time.Now()
			if f.Correlates() {
				until = until.Add(workflow.EarlyEvent)
			}
			parts = append(parts, join.PartFor(key, join.EventRole, key, e.Source, e.ID, t.in.due, until))
		}
	}
	return parts, nil
}

// forwardEvents sends the events of the task's wait to the runs that listen. Without any, their time is up.
func (t *task) forwardEvents(s *flow.Step, whole *join.Whole) outcome {
	c := t.in.wait
	events := slices.DeleteFunc(slices.Clone(whole.Pieces), func(p join.Piece) bool { return p.Outcome == join.Missing })
	mailboxes := c.term.Listeners(c.Key)
	if len(mailboxes) == 0 {
		return t.expireEvents(s, whole, events)
	}
	var all errgroup.Group
	all.SetLimit(movesAtOnce)
	for _, mailbox := range mailboxes {
		all.Go(func() (err error) {
			defer panics.AsError(&err)
			for _, p := range events {
				letter := join.PartFor(mailbox, join.LetterRole, c.Key, p.Event.Source, p.Event.ID, p.Since, time.Now().Add(letterWait))
				if err := t.r.d.postPart(t.r.work, s, &letter, p.Event); err != nil && !errors.Is(err, event.ErrPayloadGone) {
					return err
				}
			}
			return nil
		})
	}
	if all.Wait() != nil {
		t.in.releaseParts(c.memory.charged) // the task may wait for long
		return outcome{verdict: backendAway}
	}
	for i := range events {
		t.hops.tellWoken(s, &events[i], nil)
	}
	return endAs(Completed)
}

// expireEvents drops the events for which no run has begun to listen in time. Later ones wait on.
func (t *task) expireEvents(s *flow.Step, whole *join.Whole, events []join.Piece) outcome {
	c := t.in.wait
	var gone, staying []join.Part
	for _, p := range events {
		if p.Deadline.After(time.Now()) {
			staying = append(staying, p.Part)
		} else {
			gone = append(gone, p.Part)
		}
	}
	switch {
	case c.Reason != join.TimedOut || len(gone) == 0 || len(staying) == 0:
		t.dropUnheard(s, whole)
	case c.term.Withdraw(t.r.work, gone, staying) != nil:
		return outcome{verdict: backendAway}
	default:
		t.in.releaseWait()
	}
	return endAs(Completed)
}

// dropUnheard reports events or letters that no run gets.
func (t *task) dropUnheard(s *flow.Step, whole *join.Whole) {
	if t.in.wait.Reason == join.Full && t.r.d.joins.mayWarn(s.UID) {
		t.r.d.Logger.Warn("events for the listens of a workflow are dropped, as too many wait for a run: see \"sidestep joins list\"",
			"subscription", s.FullName(), "event", whole.First.Event.ID, "source", whole.First.Event.Source, "log", sidelog.Name(s, sidelog.JoinJournal))
	}
}
