package workflows

import (
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// All that works on a run's data is computing, and is done in a turn: see package turns.

// mostComputing bounds the memory that expressions use while they run, which the budget does not count.
const mostComputing = 8

// budgetOfAPlace is how much of the budget gives the workflow.Gate one more place.
const budgetOfAPlace = 256 << 20

// stalledAfter is how long computing may stand still. A run computes for 50 ms at a time, unless a library does not return.
const stalledAfter = time.Minute

// Stalled returns an error while a workflow's run has been computing for a minute, and others have waited as long for their
// turn. Nothing but the end of the process ends that computing.
func (room *Room) Stalled() error { return room.turns.Stalled(stalledAfter) }

// WaitingForCPU returns how many runs wait for their turn to compute.
func (room *Room) WaitingForCPU() int {
	n, _ := room.turns.Waiting()
	return n
}

// computer computes for one run. Any goroutine may use it.
type computer struct {
	turns   *cpuQueue
	owner   cpuOwner
	entry   string        // of the run; "" outside a task
	suspect *crashSuspect // nil unless a process may have died with the run
}

func (room *Room) computerOf(s *flow.Step) computer {
	return computer{turns: room.turns, owner: ownerOf(s)}
}

func ownerOf(s *flow.Step) cpuOwner {
	return cpuOwner{Namespace: s.Channel.Namespace, Workflow: s.Channel.Name}
}

// compute runs f, which must wait for nothing, when it is the run's turn.
func (c *computer) compute(f func()) {
	if c.suspect != nil {
		c.suspect.Compute(f)
	} else {
		c.turns.Do(c.owner, f)
	}
}

// computeLong is compute for work that gives way.
func (c *computer) computeLong(f func(leaveCPU)) {
	if c.suspect != nil {
		c.suspect.Long(f)
	} else {
		c.turns.Long(c.owner, f)
	}
}

// pause lets others compute. Any number of runs may be in a pause, so what they hold is charged, and they go on only
// while their share of the budget has room, or once patience has ended.
func (m *runMemory) pause(patience context.Context, leave leaveCPU, p workflow.Pause) {
	m.fit(p.Memory)
	leave(func() {
		if p.Await != nil {
			p.Await()
		}
	})
	for !p.HasGate && patience.Err() == nil && !m.MayGrow() {
		leave(func() { _ = m.Grow(patience, 0) }) // the error is that of patience
	}
}

// patience ends when the run is to wait for memory no longer.
func (w *stint) patience() context.Context {
	if w.ranOnce { // a stop has to store that, whatever it costs
		return w.Fetching()
	}
	return w.Context()
}

// withRun is compute for work in which the run may give way. It returns false if the end of the task has cut that off.
func (w *stint) withRun(f func()) (whole bool) {
	w.cutOff = false
	w.computeLong(func(leave leaveCPU) {
		if w.leave = leave; w.run != nil && w.run.GiveWay == nil { // once for each run, as a method value allocates
			w.run.Gate, w.run.GiveWay = w.room.gate, w.giveWay
		}
		f()
	})
	return !w.cutOff
}

func (w *stint) giveWay(p workflow.Pause) (goOn bool) {
	w.memory.pause(w.patience(), w.leave, p)
	w.cutOff = w.Context().Err() != nil
	return !w.cutOff
}

// grow is withRun for work after which the run may be larger; text is what that decodes, or nil. It waits until the
// workflow's share of the budget has room, and returns false if the task is to end first.
func (w *stint) grow(text []byte, f func()) (done bool) {
	patience := w.patience()
	hasRoom, err := w.memory.expect(patience, text)
	for err == nil || w.Context().Err() == nil {
		whole := w.withRun(func() { // room is checked within the turn: all runs that wait for theirs would find the same room
			if done = hasRoom || err != nil || w.memory.MayGrow(); !done {
				return
			}
			if f(); w.run != nil {
				w.memory.fit(w.run.Memory())
			} else {
				w.memory.fit(0)
			}
		})
		if done {
			return whole
		}
		err = w.memory.Grow(patience, 0)
	}
	return false
}
