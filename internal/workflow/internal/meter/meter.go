package meter

import (
	"cmp"
	"context"
	"time"

	"github.com/itchyny/gojq"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
)

// Gate is a semaphore that limits how many runs use a lot of memory at once. A run acquires it in mid-computation, because it cannot know
// its needs in advance. While holding it, a run must not block on anything but the CPU. A nil Gate sets no limit.
type Gate chan struct{}

// GiveWay yields the CPU to other runs, and returns when the calling computation may continue. If it returns false, the
// computation stops immediately and its result must be discarded.
type GiveWay func(Pause) (goOn bool)

// Pause describes a computation that is yielding the CPU.
type Pause struct {
	// Memory estimates the bytes that the paused computation uses. It stops growing once the run acquires the Gate, a semaphore that limits
	// memory-hungry runs separately.
	Memory int
	// Await, if not nil, must be called during the pause. It blocks until the run acquires the Gate, the semaphore for memory-hungry runs.
	Await func()
	// HasGate is set if the run holds the Gate semaphore, or will after Await. Do not make this run wait for free memory, because other
	// runs may be waiting for it to release the Gate.
	HasGate bool
}

const (
	// TimeSlice is how long a run computes before it yields the CPU. We check the clock every clockSteps jq instructions.
	TimeSlice  = 50 * time.Millisecond
	clockSteps = 64
	// LightBytes is how much memory a run may use freely. Beyond that it must acquire the Gate, a semaphore for large runs.
	LightBytes = 32 << 20
	// WritingCopies is a factor: encoding a value as JSON takes this many times the value's own memory.
	WritingCopies = 3
)

// Run is the run of a workflow, as its Meter sees it.
type Run interface {
	// Memory estimates the bytes that the run holds.
	Memory() int
	// Gate and GiveWay share memory and the CPU with other runs. Either may return nil.
	Gate() Gate
	GiveWay() GiveWay
}

// Meter counts the CPU work and memory of one advance of a run, and enforces the limits. It implements context.Context in order to count
// jq instructions: gojq calls Done before each one.
type Meter struct {
	context.Context
	clock func() time.Time
	// run is the run whose work is counted. If it is nil, the meter applies lower limits and never yields the CPU.
	run Run

	Steps    int
	checkAt  int       // step count at which the clock and the limits are next checked
	Read     time.Time // when the time slice began
	slices   int       // number of completed time slices
	Exceeded *faults.Error
	Made     int  // bytes that expressions have allocated since a result was last stored
	Kept     int  // bytes of results stored since the run last reported its memory
	reported int  // last value reported as Pause.Memory
	passed   bool // whether the run holds the Gate

	work
}

// New returns a Meter whose first time slice begins now. run may be nil.
func New(clock func() time.Time, run Run) Meter {
	return Meter{Context: context.Background(), clock: clock, Read: clock(), run: run}
}

// work is the state of the expression or schema validation that is currently running.
type work struct {
	name         string // empty if nothing is running
	began, limit int    // step count at the start, and maximum number of steps
	Bytes        int
	Machine      gojq.Iter
	machineBytes int
}

// Spend counts work that is about to be done. Once a limit is exceeded, every call returns the same error.
func (m *Meter) Spend(steps, bytes int) error {
	const smallBytes = 4 << 10 // allocations up to this size can wait for the next periodic check
	m.Steps, m.Bytes = m.Steps+steps, m.Bytes+bytes
	if m.Exceeded == nil && (m.Steps >= m.checkAt || bytes > smallBytes) {
		m.checkLimits()
	}
	if m.Exceeded == nil {
		return nil
	}
	return m.Exceeded
}

// Charge counts the cost of one jq function or operator before it runs. These cannot be interrupted, so unlike spend, charge also limits
// the cost of each single call.
func (m *Meter) Charge(c Cost) error {
	switch {
	case c.Bytes+c.Scratch > OperationBytes:
		m.Exceeded = cmp.Or(m.Exceeded, faults.LimitError("one function or operator of jq needs more than %d MiB of memory", OperationBytes>>20))
	case c.Steps > OperationSteps:
		m.Exceeded = cmp.Or(m.Exceeded, faults.LimitError("one function or operator of jq needs more than %d steps", OperationSteps))
	}
	err := m.Spend(c.Steps, c.Bytes+c.Scratch)
	m.Bytes -= c.Scratch
	return err
}

func (m *Meter) checkLimits() {
	const unwatchedSteps = 256 // do not measure jq's stacks during the first steps, when they are still small
	if m.checkAt = m.Steps + clockSteps; m.Machine != nil && m.Steps-m.began > unwatchedSteps {
		m.machineBytes = memoryOfMachine(m.Machine)
	}
	maxBytes := expressionBytes
	if m.run == nil {
		maxBytes = OperationBytes
	}
	switch {
	case m.Allocated() > maxBytes:
		m.Exceeded = faults.LimitError("an expression needs more than %d MiB of memory, counting every copy", maxBytes>>20)
	case m.name != "" && m.Steps-m.began > m.limit:
		m.Exceeded = faults.LimitError("%s needs more than %d steps", m.name, m.limit)
	case m.Steps > advanceSteps:
		m.Exceeded = faults.LimitError("the run computes for more than %d steps without a call or a wait", advanceSteps)
	default:
		if m.Needs(m.Made + m.Allocated()); m.clock().Sub(m.Read) >= TimeSlice {
			m.endSlice()
		}
	}
}

func (m *Meter) Allocated() int { return m.Bytes + m.machineBytes }

// endSlice yields the CPU at the end of a time slice. It also fails a run that has used much time for few jq instructions, for example by
// hashing a huge key again and again. The cause could also be an overloaded machine, so a short benchmark rules that out first.
func (m *Meter) endSlice() {
	const graceSlices, minSteps = 100, 10_000 // slices before the check applies, and steps expected per slice
	if m.slices++; m.slices > graceSlices && m.Steps < m.slices*minSteps {
		began := m.clock()
		if takeSteps(minSteps); m.clock().Sub(began) < TimeSlice/10 {
			m.Exceeded = faults.LimitError("the run goes through a very long text or a very large object again and again")
			return
		}
	}
	m.pause(nil)
}

// pause yields the CPU. If await is not nil, it is called during the pause.
func (m *Meter) pause(await func()) {
	if r := m.run; r != nil && r.GiveWay() != nil {
		if !m.passed {
			m.reported, m.Kept = r.Memory()+min(m.Made+m.Allocated(), LightBytes), 0
		}
		if !r.GiveWay()(Pause{Memory: m.reported, Await: await, HasGate: m.passed || await != nil}) {
			m.Exceeded = faults.LimitError("the run was interrupted")
		}
	} else if await != nil {
		await()
	}
	m.Read = m.clock()
}

// Needs must be called before the run allocates the given bytes. Only a few runs at a time may use more than LightBytes, so it may block
// on their semaphore, the Gate.
func (m *Meter) Needs(bytes int) {
	if m.Kept+bytes <= LightBytes || m.passed || m.run == nil || m.run.Gate() == nil {
		return
	}
	gate := m.run.Gate()
	m.pause(func() {
		gate <- struct{}{}
		m.passed = true
	})
}

// LeaveGate releases the Gate, if the run holds it.
func (m *Meter) LeaveGate() {
	if m.passed {
		<-m.run.Gate()
		m.passed = false
	}
}

// Begin starts metering one expression or validation, with the given step limit. The name appears in the error if the limit is
// exceeded.
func (m *Meter) Begin(name string, limit int) {
	if m.run == nil {
		limit = min(limit, BriefSteps)
	}
	m.name, m.began, m.limit = name, m.Steps, limit
}

// End finishes the work that Begin started.
func (m *Meter) End() { m.Made, m.work = m.Made+m.Bytes, work{} }

var closed = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// Done implements context.Context. Since gojq calls it before each instruction, Done counts one step per call. It signals
// cancellation when a limit is exceeded.
func (m *Meter) Done() <-chan struct{} {
	if m.Spend(1, 0) != nil {
		return closed
	}
	return nil
}

func (m *Meter) Err() error { return m.Spend(0, 0) }
