package workflow

import (
	"cmp"
	"context"
	"time"

	"github.com/itchyny/gojq"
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
	// timeSlice is how long a run computes before it yields the CPU. We check the clock every clockSteps jq instructions.
	timeSlice  = 50 * time.Millisecond
	clockSteps = 64
	// lightBytes is how much memory a run may use freely. Beyond that it must acquire the Gate, a semaphore for large runs.
	lightBytes = 32 << 20
	// writingCopies is a factor: encoding a value as JSON takes this many times the value's own memory.
	writingCopies = 3
)

// meter counts the CPU work and memory of one Run.Advance call, and enforces the limits. It implements context.Context in order to count
// jq instructions: gojq calls Done before each one.
type meter struct {
	context.Context
	clock func() time.Time
	// run is the run whose work is counted. If it is nil, the meter applies lower limits and never yields the CPU.
	run *Run

	steps    int
	checkAt  int       // step count at which the clock and the limits are next checked
	read     time.Time // when the time slice began
	slices   int       // number of completed time slices
	exceeded *Error
	made     int  // bytes that expressions have allocated since a result was last stored
	kept     int  // bytes of results stored since the run last reported its memory
	reported int  // last value reported as Pause.Memory
	passed   bool // whether the run holds the Gate

	work

	usedNow bool // an expression has used the time: see frame.Dated
}

// work is the state of the expression or schema validation that is currently running.
type work struct {
	name         string // empty if nothing is running
	began, limit int    // step count at the start, and maximum number of steps
	bytes        int
	machine      gojq.Iter
	machineBytes int
	tails        *tails
	lookups      lookups
}

// spend counts work that is about to be done. Once a limit is exceeded, every call returns the same error.
func (m *meter) spend(steps, bytes int) error {
	const smallBytes = 4 << 10 // allocations up to this size can wait for the next periodic check
	m.steps, m.bytes = m.steps+steps, m.bytes+bytes
	if m.exceeded == nil && (m.steps >= m.checkAt || bytes > smallBytes) {
		m.checkLimits()
	}
	if m.exceeded == nil {
		return nil
	}
	return m.exceeded
}

// charge counts the cost of one jq function or operator before it runs. These cannot be interrupted, so unlike spend, charge also limits
// the cost of each single call.
func (m *meter) charge(c cost) error {
	switch {
	case c.bytes+c.scratch > operationBytes:
		m.exceeded = cmp.Or(m.exceeded, LimitError("one function or operator of jq needs more than %d MiB of memory", operationBytes>>20))
	case c.steps > operationSteps:
		m.exceeded = cmp.Or(m.exceeded, LimitError("one function or operator of jq needs more than %d steps", operationSteps))
	}
	err := m.spend(c.steps, c.bytes+c.scratch)
	m.bytes -= c.scratch
	return err
}

func (m *meter) checkLimits() {
	const unwatchedSteps = 256 // do not measure jq's stacks during the first steps, when they are still small
	if m.checkAt = m.steps + clockSteps; m.machine != nil && m.steps-m.began > unwatchedSteps {
		m.machineBytes = memoryOfMachine(m.machine)
	}
	maxBytes := expressionBytes
	if m.run == nil {
		maxBytes = operationBytes
	}
	switch {
	case m.allocated() > maxBytes:
		m.exceeded = LimitError("an expression needs more than %d MiB of memory, counting every copy", maxBytes>>20)
	case m.name != "" && m.steps-m.began > m.limit:
		m.exceeded = LimitError("%s needs more than %d steps", m.name, m.limit)
	case m.steps > advanceSteps:
		m.exceeded = LimitError("the run computes for more than %d steps without a call or a wait", advanceSteps)
	default:
		if m.needs(m.made + m.allocated()); m.clock().Sub(m.read) >= timeSlice {
			m.endSlice()
		}
	}
}

func (m *meter) allocated() int { return m.bytes + m.machineBytes }

// endSlice yields the CPU at the end of a time slice. It also fails a run that has used much time for few jq instructions, for example by
// hashing a huge key again and again. The cause could also be an overloaded machine, so a short benchmark rules that out first.
func (m *meter) endSlice() {
	const graceSlices, minSteps = 100, 10_000 // slices before the check applies, and steps expected per slice
	if m.slices++; m.slices > graceSlices && m.steps < m.slices*minSteps {
		began := m.clock()
		if takeSteps(minSteps); m.clock().Sub(began) < timeSlice/10 {
			m.exceeded = LimitError("the run goes through a very long text or a very large object again and again")
			return
		}
	}
	m.pause(nil)
}

// pause yields the CPU. If await is not nil, it is called during the pause.
func (m *meter) pause(await func()) {
	if r := m.run; r != nil && r.GiveWay != nil {
		if !m.passed {
			m.reported, m.kept = r.Memory()+min(m.made+m.allocated(), lightBytes), 0
		}
		if !r.GiveWay(Pause{Memory: m.reported, Await: await, HasGate: m.passed || await != nil}) {
			m.exceeded = LimitError("the run was interrupted")
		}
	} else if await != nil {
		await()
	}
	m.read = m.clock()
}

// needs must be called before the run allocates the given bytes. Only a few runs at a time may use more than lightBytes, so it may block
// on their semaphore, the Gate.
func (m *meter) needs(bytes int) {
	if m.kept+bytes <= lightBytes || m.passed || m.run == nil || m.run.Gate == nil {
		return
	}
	gate := m.run.Gate
	m.pause(func() {
		gate <- struct{}{}
		m.passed = true
	})
}

func (m *meter) leaveGate() {
	if m.passed {
		<-m.run.Gate
		m.passed = false
	}
}

// begin starts metering one expression or validation, with the given step limit. The name appears in the error if the limit is
// exceeded.
func (m *meter) begin(name string, limit int) {
	if m.run == nil {
		limit = min(limit, briefSteps)
	}
	m.name, m.began, m.limit = name, m.steps, limit
}

func (m *meter) end() { m.made, m.work = m.made+m.bytes, work{} }

var closed = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// Done implements context.Context. Since gojq calls it before each instruction, Done counts one step per call. It signals
// cancellation when a limit is exceeded.
func (m *meter) Done() <-chan struct{} {
	if m.spend(1, 0) != nil {
		return closed
	}
	return nil
}

func (m *meter) Err() error { return m.spend(0, 0) }
