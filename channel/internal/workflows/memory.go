package workflows

import (
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/internal/base/gunzip"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// runMemory charges a run's data to its workflow's share of the memory budget (see engine.MemoryShares). It belongs to the task
// (engine.Workspace), so it is kept if the task pauses briefly and then loads the run again.
type runMemory struct {
	*engine.MemoryHolder
	loggedTask
	forRun *computer // nil before the first activation
	input  takenInput
	data   int64 // bytes charged for the run's own data
	// turn is a lock that keeps a run's parallel calls from buffering several large inputs or answers at once. It is held from before the
	// read until the data is passed to the run. It also guards the field "reserved".
	turn     chan struct{}
	reserved int64
}

const (
	// textCopies is how many copies of a large input or answer are in memory while it is read.
	textCopies = 2
	// Data smaller than unchargedData bytes does not count against the memory budget. This saves taking the budget's lock.
	unchargedData = 32 << 10
	// A text of up to shortText bytes is decoded without reserving memory. Even in the worst case, the result is about as small as the data
	// that the budget ignores anyway.
	shortText = 1 << 10
)

// memoryAt returns the task's runMemory for workflow s, creating it if needed.
func (t runTask) memoryAt(s *flow.Step) *runMemory {
	m, _ := (*t.budget.Workspace()).(*runMemory)
	if m == nil || m.Step != s.UID {
		t.Release()
		m = &runMemory{MemoryHolder: t.budget.Holder(s), turn: make(chan struct{}, 1)}
		*t.budget.Workspace() = m
	}
	return m
}

// Release gives back the budget that the task holds for a run.
func (t runTask) Release() {
	if held := *t.budget.Workspace(); held != nil {
		held.Release()
	}
}

func (m *runMemory) Release() { m.fit(0) }

// expect reserves memory for the decoded form of text, which can be a hundred times larger, and reports whether it reserved any. The next
// call to m.fit replaces this estimate with the real size. It takes a CPU turn of c's workflow, so do not call it in one.
func (m *runMemory) expect(ctx context.Context, c *computer, text []byte) (charged bool, _ error) {
	if len(text) <= shortText {
		return false, nil
	}
	var n int64
	c.cpu.do(c.owner, func() { n = int64(workflow.MemoryOf(text)) })
	if n < unchargedData {
		return false, nil
	}
	if err := m.Grow(ctx, n); err != nil {
		return false, err
	}
	m.data += n
	return true, nil
}

// fit sets the memory charge to the given number of bytes. It never blocks, because the data is already in memory.
func (m *runMemory) fit(bytes int) {
	want := int64(bytes / unchargedData * unchargedData)
	m.Grown(want - m.data)
	m.data = want
}

// keep is called when the run stops working. It sets the run's memory charge to the size of the given events, which stay in memory until
// they are stored. Nil events are ignored.
func (m *runMemory) keep(events ...*event.Event) {
	size := 0
	for _, e := range events {
		if e != nil {
			size += len(e.Data)
		}
	}
	m.fit(size)
}

// memoryReservation is the memory for one large input or answer.
type memoryReservation struct {
	of      *runMemory
	hasTurn bool
}

// take reserves the memory to read n more bytes. It blocks while memory is short, or while the run is reading other large data.
func (r *memoryReservation) take(ctx context.Context, n int) error {
	m := r.of
	if !r.hasTurn {
		select {
		case m.turn <- struct{}{}:
			r.hasTurn = true
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	err := m.Grow(ctx, textCopies*int64(n))
	if err == nil {
		m.reserved += textCopies * int64(n)
	}
	return err
}

func (r *memoryReservation) release() {
	if m := r.of; r.hasTurn {
		m.Grown(-m.reserved)
		m.reserved, r.hasTurn = 0, false
		<-m.turn
	}
}

// readData returns the decompressed data of e. It returns egress.ErrAnswerTooLarge if the data exceeds maxBytes.
func readData(ctx context.Context, e *event.Event, maxBytes int, memory *memoryReservation) ([]byte, error) {
	if e.Size() > 0 && workflow.IsOtherCompression(e.ContentEncoding()) {
		return nil, workflow.EncodingError(e.ContentEncoding())
	}
	data, err := readAsSent(ctx, e, maxBytes, memory)
	if err != nil || !gunzip.Is(e.ContentEncoding()) {
		return data, err
	}
	data, err = gunzip.Bytes(data, maxBytes, func(n int) error { return memory.take(ctx, n) })
	switch {
	case errors.Is(err, gunzip.ErrTooLarge):
		return nil, egress.ErrAnswerTooLarge
	case errors.Is(err, gunzip.ErrInvalid):
		return nil, workflow.AnswerError(http.StatusBadRequest, "Invalid data", err.Error())
	}
	return data, err
}

func readAsSent(ctx context.Context, e *event.Event, maxBytes int, memory *memoryReservation) ([]byte, error) {
	switch {
	case e.Size() > int64(maxBytes):
		return nil, egress.ErrAnswerTooLarge
	case e.Payload == nil:
		return e.Data, nil
	}
	if err := memory.take(ctx, int(e.Size())); err != nil {
		return nil, err
	}
	from, err := e.Payload.Open(ctx)
	if err != nil {
		return nil, err
	}
	defer from.Close()
	return io.ReadAll(from)
}
