package workflow

import (
	"context"
	"time"

	"github.com/itchyny/gojq"
)

// Limits of a definition and of a run.
const (
	// MaxDefinition bounds a definition as JSON, in bytes.
	MaxDefinition = 256 << 10
	// MaxData bounds all data that a run holds at one time, and so each input and answer, in bytes.
	MaxData = 4 << 20
	// MaxCalls is how many effects of a run may be under way at once.
	MaxCalls = 64
	// MaxLife is how long a run may last.
	MaxLife = 366 * 24 * time.Hour

	maxDefinedTasks = 256
	maxExpression   = 16 << 10 // bytes
	maxTasks        = 100_000  // that a run begins
	maxBranches     = 1024     // that wait at once
	maxDepth        = 128      // of arrays and objects within each other
	maxDigits       = 128      // of a number
)

// Limits of computing. A step is one instruction of jq, or as much other work: about 0.1 µs.
const (
	expressionSteps = 1_000_000
	expressionBytes = 32 << 20 // that it allocates
	advanceSteps    = 5_000_000
	advanceTime     = time.Second

	// The clock is read every clockSteps, as some instructions take longer on large values. One interval counts for
	// longestInterval at most, so that a process that was not scheduled for a while faults no run.
	clockSteps      = 16
	longestInterval = 25 * time.Millisecond

	// An expression's first unwatchedSteps cannot fill much memory with variables.
	unwatchedSteps = 256
	// stepBytes is about what an instruction allocates that builds a list or an object.
	stepBytes = 64
)

// Gate bounds how many runs at once use much memory that nobody has counted: an Advance learns only on its way that it needs
// hundreds of megabytes. It is a semaphore, and nil lets all pass. Who holds it waits for nothing.
type Gate chan struct{}

const (
	// lightBytes may be used without passing the Gate.
	lightBytes = 32 << 20
	// writingCopies of a value's memory may be needed to make JSON of it.
	writingCopies = 3
)

// meter counts the work of one Advance. It is also the context of jq, which asks Done before each instruction.
type meter struct {
	context.Context
	clock func() time.Time

	steps     int
	stepLimit int // for steps, while an expression runs
	bytes     int // of that expression
	readAt    int // steps at the last reading of the clock
	read      time.Time
	took      time.Duration
	exceeded  *Error
	kept      int // bytes of the results of expressions
	gate      Gate
	passed    bool
	machine   gojq.Iter // that runs the expression
	made      int       // bytes that expressions may have allocated since a result was kept
}

// spend counts work that is about to be done. Once a limit is exceeded, it returns that error for good.
func (m *meter) spend(steps, bytes int) error {
	m.steps, m.bytes = m.steps+steps, m.bytes+bytes
	if m.steps-m.readAt >= clockSteps {
		if m.stepLimit > 0 && m.bytes <= expressionBytes && m.steps <= m.stepLimit {
			m.needs(m.made + m.allocated())
		}
		now := m.clock()
		m.took += min(now.Sub(m.read), longestInterval)
		m.read, m.readAt = now, m.steps
		if m.machine != nil && m.steps-(m.stepLimit-expressionSteps) > unwatchedSteps && variablesOf(m.machine) > expressionBytes {
			m.bytes += expressionBytes + 1
		}
	}
	switch {
	case m.exceeded != nil:
	case m.bytes > expressionBytes:
		m.exceeded = LimitError("an expression needs more than %d MiB of memory", expressionBytes>>20)
	case m.stepLimit > 0 && m.steps > m.stepLimit:
		m.exceeded = LimitError("an expression needs more than %d steps", expressionSteps)
	case m.steps > advanceSteps:
		m.exceeded = LimitError("the run computes for more than %d steps without a call or a wait", advanceSteps)
	case m.took > advanceTime:
		m.exceeded = LimitError("the run computes for more than %v without a call or a wait", advanceTime)
	default:
		return nil
	}
	return m.exceeded
}

// allocated returns about how many bytes the running expression has taken.
func (m *meter) allocated() int { return m.bytes + stepBytes*(m.steps-(m.stepLimit-expressionSteps)) }

// needs passes the gate if so many bytes, beside the results so far, are much.
func (m *meter) needs(bytes int) {
	if m.kept+bytes > lightBytes && m.gate != nil && !m.passed {
		m.gate <- struct{}{}
		m.passed = true
	}
}

func (m *meter) leaveGate() {
	if m.passed {
		<-m.gate
		m.passed = false
	}
}

func (m *meter) beginExpression() { m.stepLimit, m.bytes = m.steps+expressionSteps, 0 }

func (m *meter) endExpression() {
	m.made += m.allocated()
	m.stepLimit, m.bytes, m.machine = 0, 0, nil
}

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
