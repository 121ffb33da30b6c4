package channel

import (
	"cmp"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/deaths"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/base/scope"
)

// This file tells package deaths what a task is about to compute, and where that comes from.

// A purpose is a kind of a task's computing that has its own count of deaths, as each ends in another way.
const (
	toRun  = "run"  // a dead letter with the event, or with the run and its letters
	toWake = "wake" // a dead letter with the run as it was before
	toHear = "hear" // the event is dropped, like one that is too large: as a dead letter it would start a run
)

// computerFor returns the computer for work on e at the workflow s. The error wraps flow.ErrEndsProcess.
func (t *task) computerFor(purpose string, s *flow.Step, e *event.Event) (c computer, err error) {
	d := t.r.d
	if c = d.workflows.computerOf(s); d.workflows.deaths == nil || t.in.ahead != nil || !d.workflows.deaths.Suspects(t.in.origin()) {
		return c, nil
	}
	names := append(t.in.position(), t.r.source)
	if t.in.wait != nil { // next time another record, or none, may end the wait
		names = []string{t.in.wait.Key.String(), strconv.Itoa(wakesOf(e))}
	}
	c.suspect, err = d.workflows.deaths.Suspect(t.r.work, c.owner, scope.Key(purpose, append(names, s.UID)...))
	switch about := []any{"subscription", s.FullName(), "event", e.ID, "source", e.Source}; {
	case err != nil:
		d.Logger.Error("a run ends the process, and is given up", append(about, "error", err)...)
	case c.suspect != nil && c.suspect.Deaths() > 0:
		d.Logger.Warn("a process has died while it computed nothing but this run", append(about, "deaths", c.suspect.Deaths(), "most", deaths.Most)...)
	}
	return c, err
}

// origin does not trust Redelivered of a record that has waited for its time: a runner gives such records back
// whenever it sleeps.
func (in *input) origin() deaths.Origin {
	o := deaths.Origin{Log: in.r.source, Window: cap(in.r.slots), Due: in.rec.Stored, Again: in.rec.Redelivered}
	switch {
	case in.wait != nil && in.wait.due:
		o.Due = cmp.Or(in.wait.dueSince, o.Due)
	case in.r.sideLog:
		if due := flow.Due(&in.rec.Record); due.After(o.Due) {
			o.Due, o.Again = due, false
		}
	}
	return o
}

// othersUntil returns until when another process may have made the calls of a record that has come at some time, or else zero.
func (in *input) othersUntil(received time.Time) time.Time {
	switch o := in.origin(); {
	case o.Again, in.rec.Redelivered && received.Sub(o.Due) > shortWait: // a runner that sleeps is back in time
		return received
	case in.wait != nil && o.Due.Before(in.wait.term.Opened()):
		return in.wait.term.Opened()
	case in.r.d.workflows.deaths != nil:
		return in.r.d.workflows.deaths.LastDeathAfter(o.Due)
	}
	return time.Time{}
}

// dueSince returns when the wait of a run was over.
func dueSince(why join.Reason, run *join.Piece, whole *join.Whole) (due time.Time) {
	if why == join.TimedOut {
		return run.Deadline
	}
	for i := range whole.Pieces {
		if since := whole.Pieces[i].Since; since.After(due) {
			due = since
		}
	}
	return due
}
