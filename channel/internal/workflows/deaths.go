package workflows

import (
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/internal/scope"
)

// This file tells package deaths what a task is about to compute, and where that comes from.

// A purpose is a kind of a task's computing that has its own count of deaths, as each ends in another way.
const (
	toRun  = "run"  // a dead letter with the event, or with the run and its mail
	toWake = "wake" // a dead letter with the run as it was before
	toHear = "hear" // the event is dropped, like one that is too large: as a dead letter it would start a run
)

// computerFor returns the computer for work on e at the workflow s. The error wraps flow.ErrEndsProcess.
func (t visit) computerFor(purpose string, s *flow.Step, e *event.Event) (c computer, err error) {
	room, in := t.room, t.Input()
	from := in.Origin()
	origin := suspectOrigin{Log: in.Log, Window: in.Window, Due: from.Due, Again: from.Again}
	c = room.computerOf(s)
	if c.entry = flow.RunOf(e).Entry; room.deaths == nil || in.Ahead || !room.deaths.Suspects(origin) {
		return c, nil
	}
	names := append(in.Position(), in.Log)
	if mailbox, _ := waits.FromMailbox(in.Lease); in.Lease != nil { // next time another record, or none, may end the wait
		names = []string{mailbox.String(), strconv.Itoa(waits.WakesOf(e))}
	}
	c.suspect, err = room.deaths.Suspect(t.Context(), c.owner, scope.Key(purpose, append(names, s.UID)...))
	switch about := []any{"subscription", s.FullName(), "event", e.ID, "source", e.Source}; {
	case err != nil:
		room.Logger.Error("a run ends the process, and is given up", append(about, "error", err)...)
	case c.suspect != nil && c.suspect.Deaths() > 0:
		room.Logger.Warn("a process has died while it computed nothing but this run", append(about, "deaths", c.suspect.Deaths(), "most", MaxCrashes)...)
	}
	return c, err
}

// LastDeathAfter returns when a process last died after a time, or zero.
func (room *Room) LastDeathAfter(t time.Time) time.Time {
	if room.deaths == nil {
		return time.Time{}
	}
	return room.deaths.LastDeathAfter(t)
}
