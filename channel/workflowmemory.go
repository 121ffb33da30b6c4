package channel

import (
	"context"
	"crypto/sha256"
	"io"
	"runtime"
	"sync"

	"golang.org/x/sync/singleflight"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/breadth"
	"github.com/sidestep-dev/sidestep/channel/internal/deaths"
	"github.com/sidestep-dev/sidestep/channel/internal/growth"
	"github.com/sidestep-dev/sidestep/channel/internal/turns"
	"github.com/sidestep-dev/sidestep/internal/engine/workflow"
)

// workflows is what the runs of all workflows share.
type workflows struct {
	turns     *turns.Queue
	shares    *growth.Shares
	gate      workflow.Gate
	compiling singleflight.Group
	breadth   breadth.Counter
	deaths    *deaths.Watch // nil without Claims
	programs  cache[string, workflow.Program]
	filters   cache[string, workflow.Filter]
	documents cache[documentName, workflow.Document]
	tokens    tokens
	// moving is held while a dead run gets the newest definition. The budget does not count its memory, so runs take turns.
	moving sync.Mutex
}

// documentName says for which workflow an OpenAPI document was fetched, and how. An edit of the workflow fetches it anew.
type documentName struct {
	uid, definition, url string
	login                [sha256.Size]byte
}

func (ws *workflows) start(c *Config) {
	ws.turns, ws.shares = turns.New(min(2*runtime.GOMAXPROCS(0), mostComputing)), growth.NewShares(c.Budget)
	ws.programs.most, ws.documents.most, ws.filters.most, ws.tokens.fetches.most = programsKept, documentsKept, filtersKept, tokensKept
	ws.gate = make(workflow.Gate, max(c.Budget.Total()/budgetOfAPlace, 1))
	if c.Claims != nil {
		ws.deaths = deaths.New(c.Claims.Room(), ws.turns, c.Logger)
	}
}

// stop is called when nothing computes any more.
func (ws *workflows) stop() {
	if ws.deaths != nil {
		ws.deaths.Stop()
	}
}

func (ws *workflows) program(definition string) (*workflow.Program, error) {
	if p := ws.programs.get(definition); p != nil {
		return p, nil
	}
	compiled, err, _ := ws.compiling.Do(definition, func() (any, error) {
		p, err := workflow.Compile(definition)
		if err == nil {
			ws.programs.put(definition, p, len(definition)+p.Memory())
		}
		return p, err
	})
	p, _ := compiled.(*workflow.Program)
	return p, err
}

func (ws *workflows) filter(text string) (f *workflow.Filter, err error) {
	if f = ws.filters.get(text); f == nil {
		if f, err = workflow.CompileFilter(text); err == nil {
			ws.filters.put(text, f, len(text)+f.Memory())
		}
	}
	return f, err
}

// runMemory charges the data of a task's run to the workflow's share of the budget: see package growth.
type runMemory struct {
	growth.Holder
	data int64 // for the run's own data
	// turn has an element from when a large input or answer is about to be read, until the run has taken it. So 64 calls at
	// once do not hold 64 such answers. reserved belongs to the holder of the turn.
	turn     chan struct{}
	reserved int64
}

const (
	// textCopies of a large input or answer are in memory while it is read.
	textCopies = 2
	// unchargedData is not worth the budget's lock.
	unchargedData = 32 << 10
	// shortText is too short to become much more than that.
	shortText = 1 << 10
)

// memoryAt returns the memory of the task's run at the workflow s.
func (t *task) memoryAt(s *flow.Step) *runMemory {
	if t.memory == nil || t.memory.Step != s.UID {
		t.releaseRun()
		t.memory = &runMemory{turn: make(chan struct{}, 1)}
		t.memory.Holder = growth.Holder{Shares: t.r.d.workflows.shares, Namespace: s.Channel.Namespace, Step: s.UID, Beside: &t.r.held}
	}
	return t.memory
}

// releaseRun gives back the budget that the task holds for a run.
func (t *task) releaseRun() {
	if t.memory != nil {
		t.memory.fit(0)
	}
}

// expect waits for the memory of the data that a text is about to become, which may be a hundred times as large. It reports
// whether that was worth a charge. The next fit corrects it.
func (m *runMemory) expect(ctx context.Context, text []byte) (charged bool, _ error) {
	if len(text) <= shortText {
		return false, nil
	}
	n := int64(workflow.MemoryOf(text))
	if n < unchargedData {
		return false, nil
	}
	if err := m.Grow(ctx, n); err != nil {
		return false, err
	}
	m.data += n
	return true, nil
}

// fit sets the charge. That data is in memory already, so there is no waiting.
func (m *runMemory) fit(bytes int) {
	want := int64(bytes / unchargedData * unchargedData)
	m.Grown(want - m.data)
	m.data = want
}

// keep sets the charge to the events that are left of the run, which may be nil. They stay in memory until they are stored.
func (m *runMemory) keep(events ...*event.Event) {
	size := 0
	for _, e := range events {
		if e != nil {
			size += len(e.Data)
		}
	}
	m.fit(size)
}

// reservation is the memory for one large input or answer.
type reservation struct {
	of      *runMemory
	hasTurn bool
}

// take waits for the turn, and for the memory for a text of n more bytes.
func (r *reservation) take(ctx context.Context, n int) error {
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

func (r *reservation) release() {
	if m := r.of; r.hasTurn {
		m.Grown(-m.reserved)
		m.reserved, r.hasTurn = 0, false
		<-m.turn
	}
}

// readData returns the data of e, or egress.ErrAnswerTooLarge if it has more than most bytes.
func readData(ctx context.Context, e *event.Event, most int, memory *reservation) ([]byte, error) {
	switch {
	case e.Size() > int64(most):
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
