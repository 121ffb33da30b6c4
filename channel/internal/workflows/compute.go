package workflows

import (
	"context"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/internal/scope"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// All that works on a run's data is computing, and is done in a turn: see cpuqueue.go.

// maxComputing bounds the memory that expressions use while they run, which the budget does not count.
const maxComputing = 8

// budgetPerSlot is how much of the budget gives the workflow.Gate one more slot.
const budgetPerSlot = 256 << 20

// stalledAfter is how long computing may stand still. A run computes for 50 ms at a time, unless a library does not return.
const stalledAfter = time.Minute

// Stalled returns an error while a workflow's run has been computing for a minute, and others have waited as long for their
// turn. Nothing but the end of the process ends that computing.
func (rt *Runtime) Stalled() error { return rt.cpu.stalled(stalledAfter) }

// WaitingForCPU returns how many runs wait for their turn to compute.
func (rt *Runtime) WaitingForCPU() int {
	n, _ := rt.cpu.waiting()
	return n
}

// computer computes for one run. Any goroutine may use it.
type computer struct {
	cpu     *cpuQueue
	owner   cpuOwner
	entry   string        // of the run; "" outside a task
	suspect *crashSuspect // nil unless a process may have died with the run
}

func (rt *Runtime) computerOf(s *flow.Step) computer {
	return computer{cpu: rt.cpu, owner: cpuOwner{Namespace: s.Channel.Namespace, Workflow: s.Channel.Name}}
}

// compute runs f, which must wait for nothing, when it is the run's turn.
func (c *computer) compute(f func()) {
	if c.suspect != nil {
		c.suspect.compute(f)
	} else {
		c.cpu.do(c.owner, f)
	}
}

// computeLong is compute for work that gives way.
func (c *computer) computeLong(f func(leaveCPU)) {
	if c.suspect != nil {
		c.suspect.computeLong(f)
	} else {
		c.cpu.doLong(c.owner, f)
	}
}

// pause lets others compute. Any number of runs may be in a pause, so what they hold is charged, and they go on only
// while their share of the budget has room, or once ctx has ended.
func (m *runMemory) pause(ctx context.Context, leave leaveCPU, p workflow.Pause) {
	m.fit(p.Memory)
	leave(func() {
		if p.Await != nil {
			p.Await()
		}
	})
	for !p.HasGate && ctx.Err() == nil && !m.MayGrow() {
		leave(func() { _ = m.Grow(ctx, 0) }) // the error is that of ctx
	}
}

// memoryWait ends when the run is to wait for memory no longer.
func (w *activation) memoryWait() context.Context {
	if w.ranOnce { // a stop has to store that, whatever it costs
		return w.Fetching()
	}
	return w.Context()
}

// withRun is compute for work in which the run may give way. It returns false if the end of the task has cut that off.
func (w *activation) withRun(f func()) (whole bool) {
	w.cutOff = false
	w.computeLong(func(leave leaveCPU) {
		if w.leave = leave; w.run != nil && w.run.GiveWay == nil { // once for each run, as a method value allocates
			w.run.Gate, w.run.GiveWay = w.rt.gate, w.yield
		}
		f()
	})
	return !w.cutOff
}

func (w *activation) yield(p workflow.Pause) (goOn bool) {
	w.memory.pause(w.memoryWait(), w.leave, p)
	w.cutOff = w.Context().Err() != nil
	return !w.cutOff
}

// grow is withRun for work after which the run may be larger; text is what that decodes, or nil. It waits until the
// workflow's share of the budget has room, and returns false if the task is to end first.
func (w *activation) grow(text []byte, f func()) (done bool) {
	ctx := w.memoryWait()
	hasMemory, err := w.memory.expect(ctx, text)
	for err == nil || w.Context().Err() == nil {
		whole := w.withRun(func() { // room is checked within the turn: all runs that wait for theirs would find the same room
			if done = hasMemory || err != nil || w.memory.MayGrow(); !done {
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
		err = w.memory.Grow(ctx, 0)
	}
	return false
}

// A purpose is a kind of a task's computing that has its own count of deaths, as each ends in another way.
const (
	toRun  = "run"  // a dead letter with the event, or with the run and its signals
	toWake = "wake" // a dead letter with the run as it was before
	toHear = "hear" // the event is dropped, like one that is too large: as a dead letter it would start a run
)

// computerFor returns the computer for work on e at the workflow s. The error wraps flow.ErrEndsProcess.
func (t runTask) computerFor(purpose string, s *flow.Step, e *event.Event) (c computer, err error) {
	rt, in := t.rt, t.Input()
	from := in.Origin()
	origin := suspectOrigin{Log: in.Log, Window: in.Window, Due: from.Due, Again: from.Again}
	c = rt.computerOf(s)
	if c.entry = flow.RunOf(e).Entry; rt.crashes == nil || in.Ahead || !rt.crashes.isSuspect(origin) {
		return c, nil
	}
	names := append(in.Position(), in.Log)
	if mailbox, _ := waits.FromMailbox(in.Lease); in.Lease != nil { // next time another record, or none, may end the wait
		names = []string{mailbox.String(), strconv.Itoa(waits.WakesOf(e))}
	}
	c.suspect, err = rt.crashes.loadSuspect(t.Context(), c.owner, scope.Key(purpose, append(names, s.UID)...))
	switch about := []any{"subscription", s.FullName(), "event", e.ID, "source", e.Source}; {
	case err != nil:
		rt.Logger.Error("a run ends the process, and is given up", append(about, "error", err)...)
	case c.suspect != nil && c.suspect.deathCount() > 0:
		rt.Logger.Warn("a process has died while it computed nothing but this run", append(about, "deaths", c.suspect.deathCount(), "most", MaxCrashes)...)
	}
	return c, err
}

// LastDeathAfter returns when a process last died after a time, or zero.
func (rt *Runtime) LastDeathAfter(t time.Time) time.Time {
	if rt.crashes == nil {
		return time.Time{}
	}
	return rt.crashes.lastDeath(t)
}
