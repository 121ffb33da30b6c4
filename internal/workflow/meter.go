package workflow

import (
	"cmp"
	"context"
	"time"

	"github.com/itchyny/gojq"
)

// Gate bounds how many runs at once use much memory that nobody has counted: an Advance learns only on its way that it needs
// hundreds of megabytes. It is a semaphore, and nil lets all pass. Who holds it waits for nothing but the processor.
type Gate chan struct{}

// GiveWay lets others compute, and returns when the computing that has called it may go on. With false that ends at once,
// and its result means nothing.
type GiveWay func(Pause) (goOn bool)

// Pause describes computing that gives way.
type Pause struct {
	// Memory is about how many bytes it holds meanwhile, beside what the Gate bounds.
	Memory int
	// Await, unless nil, must be called during the pause. It waits for the Gate.
	Await func()
	// HasGate: it goes on with the Gate, so it must not wait for memory.
	HasGate bool
}

const (
	// timeSlice is how long computing lasts before it gives way. The clock is read every clockSteps.
	timeSlice  = 50 * time.Millisecond
	clockSteps = 64
	// lightBytes may be used without passing the Gate.
	lightBytes = 32 << 20
	// writingCopies of a value's memory may be needed to make JSON of it.
	writingCopies = 3
)

// meter counts the work of one Advance. It is also the context of jq, which asks Done before each instruction.
type meter struct {
	context.Context
	clock func() time.Time
	// run has the Gate, and gives way. A meter without one can do neither, and has lower limits.
	run *Run

	steps    int
	lookAt   int       // the steps at which the clock and the limits are next looked at
	read     time.Time // when the time slice began
	slices   int       // that are over
	exceeded *Error
	made     int  // bytes that expressions have allocated since a result was kept
	kept     int  // bytes of results since the run last told its memory
	told     int  // Pause.Memory
	passed   bool // the Gate

	work
}

// work is the expression, or the check of a schema, that is under way.
type work struct {
	name         string // "" if there is none
	began, limit int    // steps
	bytes        int
	machine      gojq.Iter
	machineBytes int
	tails        *tails
	lookups      lookups
}

// spend counts work that is about to be done. Once a limit is exceeded, it returns that error for good.
func (m *meter) spend(steps, bytes int) error {
	const smallBytes = 4 << 10 // clockSteps times that can wait for the next look
	m.steps, m.bytes = m.steps+steps, m.bytes+bytes
	if m.exceeded == nil && (m.steps >= m.lookAt || bytes > smallBytes) {
		m.look()
	}
	if m.exceeded == nil {
		return nil
	}
	return m.exceeded
}

// charge is spend for one operation, which cannot give way.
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

func (m *meter) look() {
	const unwatchedSteps = 256 // these cannot fill the machine
	if m.lookAt = m.steps + clockSteps; m.machine != nil && m.steps-m.began > unwatchedSteps {
		m.machineBytes = memoryOfMachine(m.machine)
	}
	mostBytes := expressionBytes
	if m.run == nil {
		mostBytes = operationBytes
	}
	switch {
	case m.allocated() > mostBytes:
		m.exceeded = LimitError("an expression needs more than %d MiB of memory, counting every copy", mostBytes>>20)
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

// endSlice gives way. It also ends a run whose steps do not tell its work: an instruction that hashes a key of megabytes, or
// quotes a huge object in an error, is one step. Such a run is a hundred times slower than any other, for seconds. So is
// every run in a process that hardly gets the processor, and a sample of ordinary steps tells the two apart.
func (m *meter) endSlice() {
	const patience, leastSteps = 100, 10_000 // slices, and steps in each
	if m.slices++; m.slices > patience && m.steps < m.slices*leastSteps {
		began := m.clock()
		if takeSteps(leastSteps); m.clock().Sub(began) < timeSlice/10 {
			m.exceeded = LimitError("the run goes through a very long text or a very large object again and again")
			return
		}
	}
	m.pause(nil)
}

// pause gives way, and calls await meanwhile unless that is nil.
func (m *meter) pause(await func()) {
	if r := m.run; r != nil && r.GiveWay != nil {
		if !m.passed {
			m.told, m.kept = r.Memory()+min(m.made+m.allocated(), lightBytes), 0
		}
		if !r.GiveWay(Pause{Memory: m.told, Await: await, HasGate: m.passed || await != nil}) {
			m.exceeded = LimitError("the run was interrupted")
		}
	} else if await != nil {
		await()
	}
	m.read = m.clock()
}

// needs passes the gate if so many bytes, beside the results so far, are much.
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

// begin limits the steps until end.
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

// Done counts one instruction of jq.
func (m *meter) Done() <-chan struct{} {
	if m.spend(1, 0) != nil {
		return closed
	}
	return nil
}

// Err implements context.Context.
func (m *meter) Err() error { return m.spend(0, 0) }
