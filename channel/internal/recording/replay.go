package recording

import (
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

// After a crash a workflow's activation is replayed from its call log, perhaps by the task of another record. Its steps are on the run's
// tape, and its entries are named after the activation, so history has each call once, with the time at which it was made.

// Open begins an activation that has a name in the call log, or begins it again. With "" the run has no such log.
func (p *Page) Open(activation string) {
	if p.activation, p.part = activation, 0; activation != "" {
		p.entry.Steps, p.dataBytes = p.entry.Steps[:0], 0
	}
}

// MustFlush reports whether the activation has to be safe before its run is stored: once a later activation has ended, nobody replays it.
func (p *Page) MustFlush() bool { return p.activation != "" }

// Flush returns when the steps so far are safe.
func (p *Page) Flush(ctx context.Context) error {
	if len(p.entry.Steps) > 0 {
		p.turn()
	}
	return p.await(ctx)
}

// Tape returns the last step as Retell takes it, or nil. It is valid until the next call.
func (p *Page) Tape() []byte {
	if p.activation == "" || len(p.entry.Steps) == 0 {
		return nil
	}
	c := coder{data: p.taped[:0]}
	c.tapedStep(&p.entry.Steps[len(p.entry.Steps)-1])
	p.taped = c.data
	return p.taped
}

// Retell adds a step of a former process.
func (p *Page) Retell(taped []byte) {
	var step history.Step
	c := coder{text: string(taped), reading: true}
	if c.tapedStep(&step); !c.damaged {
		p.Add("", step)
	}
}

// Gave adds its answer to the call that is the last step, unless that has one.
func (p *Page) Gave(answer *history.Data) {
	if n := len(p.entry.Steps); n > 0 && p.entry.Steps[n-1].Kind == history.Call && p.entry.Steps[n-1].Output == nil {
		p.entry.Steps[n-1].Output, p.dataBytes = answer, p.dataBytes+sizeOf(answer)
	}
}

// EndedAt notes when a replayed run has reached its end, which may have been before the crash.
func (p *Page) EndedAt(at time.Time) { p.endedAt = at }
