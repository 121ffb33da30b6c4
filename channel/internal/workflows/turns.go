package workflows

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/deaths"
	"github.com/sidestep-dev/sidestep/channel/internal/turns"
)

// All that works on a run's data is computing, and is done in a turn: see package turns.

// mostComputing bounds the memory that expressions use while they run, which the budget does not count.
const mostComputing = 8

// budgetOfAPlace is how much of the budget gives the workflow.Gate one more place.
const budgetOfAPlace = 256 << 20

// stalledAfter is how long computing may stand still. A run computes for a second at a time, unless a library does not return.
const stalledAfter = time.Minute

// Stalled returns an error while a workflow's run has been computing for a minute, and others have waited as long for their
// turn. Nothing but the end of the process ends that computing.
func (room *Room) Stalled() error { return room.turns.Stalled(stalledAfter) }

// RunsHeldUp returns how many runs of workflows wait for their turn to compute, and how many for their share of the budget.
func (room *Room) RunsHeldUp() (forTurn, forMemory int) {
	forTurn, _ = room.turns.Waiting()
	return forTurn, room.Shares.Waiting()
}

// computer computes for one run. Any goroutine may use it.
type computer struct {
	turns   *turns.Queue
	owner   turns.Owner
	suspect *deaths.Suspect // nil unless a process may have died with the run
}

func (room *Room) computerOf(s *flow.Step) computer {
	return computer{turns: room.turns, owner: ownerOf(s)}
}

func ownerOf(s *flow.Step) turns.Owner {
	return turns.Owner{Namespace: s.Channel.Namespace, Workflow: s.Channel.Name}
}

// compute runs f, which must wait for nothing but the workflow.Gate, when it is the run's turn.
func (c *computer) compute(f func()) {
	if c.suspect != nil {
		c.suspect.Compute(f)
	} else {
		c.turns.Do(c.owner, f)
	}
}

// grow is compute for work after which the run may be larger; text is what that decodes, or nil. It waits until the
// workflow's share of the budget has room, and returns false if the task is to end first.
func (w *stint) grow(text []byte, f func()) (done bool) {
	patience := w.Context()
	if w.ranOnce { // a stop has to store that, whatever it costs
		patience = w.Fetching()
	}
	hasRoom, err := w.memory.expect(patience, text)
	for err == nil || w.Context().Err() == nil {
		w.compute(func() { // room is checked within the turn: all runs that wait for theirs would find the same room
			if done = hasRoom || err != nil || w.memory.MayGrow(); !done {
				return
			}
			if f(); w.run != nil {
				w.run.Gate = w.room.gate
				w.memory.fit(w.run.Memory())
			} else {
				w.memory.fit(0)
			}
		})
		if done {
			break
		}
		err = w.memory.Grow(patience, 0)
	}
	return done
}
