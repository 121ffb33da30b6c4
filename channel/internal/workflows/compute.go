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

// All CPU work on a run's data must happen inside a turn granted by the cpuQueue.

// maxComputing caps how many runs use the CPU at once, apart from the cpuQueue's spare slots. The memory budget does not track what
// expressions allocate, so this cap is what limits that memory.
const maxComputing = 8

// For every budgetPerSlot bytes of the memory budget, one run at a time may do a memory-heavy computation. A budget of 1 GiB allows four.
// See workflow.Gate.
const budgetPerSlot = 256 << 20

// stalledAfter is how long a CPU turn may last before it counts as hung. Turns take 50 ms unless a library call hangs.
const stalledAfter = time.Minute

// Stalled returns an error if one run has held a CPU turn for a minute while others have waited just as long. Only restarting the
// process can stop such a computation.
func (rt *Runtime) Stalled() error { return rt.cpu.stalled(stalledAfter) }

// WaitingForCPU returns how many runs wait for their turn to compute.
func (rt *Runtime) WaitingForCPU() int {
	n, _ := rt.cpu.waiting()
	return n
}

// computer schedules the CPU work of one run. It is safe for concurrent use.
type computer struct {
	cpu     *cpuQueue
	owner   cpuOwner
	entry   string        // the run's flow.Run.Entry, or "" outside a task
	suspect *crashSuspect // non-nil if the run may have crashed an earlier process
}

func (rt *Runtime) computerOf(s *flow.Step) computer {
	return computer{cpu: rt.cpu, owner: cpuOwner{Namespace: s.Channel.Namespace, Workflow: s.Channel.Name}}
}

// compute waits for a CPU turn and runs f in it. f must not block.
func (c *computer) compute(f func()) {
	if c.suspect != nil {
		c.suspect.compute(f)
	} else {
		c.cpu.do(c.owner, f)
	}
}

// computeLong is like compute, but f can pause to let other runs use the CPU.
func (c *computer) computeLong(f func(leaveCPU)) {
	if c.suspect != nil {
		c.suspect.computeLong(f)
	} else {
		c.cpu.doLong(c.owner, f)
	}
}

// pause interrupts a long computation to let other runs use the CPU. Any number of runs can be paused, so their memory is charged to the
// budget. pause returns when there is enough memory to continue, or ctx ends.
func (m *runMemory) pause(ctx context.Context, leave leaveCPU, p workflow.Pause) {
	m.fit(p.Memory)
	leave(func() {
		if p.Await != nil {
			p.Await()
		}
	})
	for !p.HasGate && ctx.Err() == nil && !m.MayGrow() {
		leave(func() { _ = m.Grow(ctx, 0) }) // fails only when ctx ends, which the loop checks
	}
}

// memoryWait returns the context that bounds the run's waits for memory.
func (w *activation) memoryWait() context.Context {
	if w.ranOnce { // stop waiting at shutdown: exceeding the budget is better than losing an unrepeatable call's result
		return w.Fetching()
	}
	return w.Context()
}

// withRun waits until the run may use the CPU, and calls f. The interpreter may pause inside f to let other runs compute. withRun returns
// false if f was cancelled before it finished.
func (w *activation) withRun(f func()) (whole bool) {
	w.cutOff = false
	w.computeLong(func(leave leaveCPU) {
		if w.leave = leave; w.run != nil && w.run.GiveWay == nil { // set only once, because creating a method value allocates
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

// grow is like withRun, but for work that may enlarge the run. It waits until the workflow's share of the memory budget has
// space, and returns false if the task is cancelled first. The text argument is the input that f decodes, or nil.
func (w *activation) grow(text []byte, f func()) (done bool) {
	ctx := w.memoryWait()
	hasMemory, err := w.memory.expect(ctx, &w.computer, text)
	for err == nil || w.Context().Err() == nil {
		// Check for free memory only once it is this run's turn on the CPU. If runs checked while queued, they would all count on the same
		// free bytes.
		whole := w.withRun(func() {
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

// These are the kinds of CPU work. Each line says what happens after such work has crashed the process MaxCrashes times.
const (
	toRun  = "run"  // dead-letters the event, or the run with its signals
	toWake = "wake" // dead-letters the run as it was before waking
	toHear = "hear" // drops the event, because redriving it as a dead letter would start a run
)

// computerFor returns the object that runs the CPU work for e at workflow s. It fails with flow.ErrEndsProcess if this work has already
// crashed the process too often.
func (t runTask) computerFor(purpose string, s *flow.Step, e *event.Event) (c computer, err error) {
	rt, in := t.rt, t.Input()
	from := in.Origin()
	origin := suspectOrigin{Log: in.Log, Window: in.Window, Due: from.Due, Again: from.Again}
	c = rt.computerOf(s)
	if c.entry = flow.RunOf(e).Entry; rt.crashes == nil || in.Ahead || !rt.crashes.isSuspect(origin) {
		return c, nil
	}
	names := append(in.Position(), in.Log)
	// The crash count is stored under these names, so they must be the same after a restart. A waiting run may be woken by a different
	// record next time, so identify it by its own key and wake count instead.
	if mailbox, _ := waits.FromMailbox(in.Lease); in.Lease != nil {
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

// LastDeathAfter returns this process's start time if the previous process may have crashed after t, and otherwise the zero time.
func (rt *Runtime) LastDeathAfter(t time.Time) time.Time {
	if rt.crashes == nil {
		return time.Time{}
	}
	return rt.crashes.lastDeath(t)
}
