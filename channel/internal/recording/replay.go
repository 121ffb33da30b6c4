package recording

import (
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

// After a crash, a workflow run is replayed from its call log, which records the calls that it made. That log also stores the
// history steps, and the replay reuses the IDs of the history entries. So history shows each call once, with its original time.

// Open starts recording an activation: the work that a workflow run does until it is stored or ends. Pass the activation's name if the run
// logs its calls for replay after a crash, and otherwise "".
func (p *Page) Open(activation string) {
	if p.activation, p.part = activation, 0; activation != "" {
		p.entry.Steps, p.dataBytes = p.entry.Steps[:0], 0
	}
}

// MustFlush reports whether Flush must be called before the run's state is stored. After a crash, the run is replayed from that state.
// Earlier steps are not replayed, so they would be missing from history unless they were flushed.
func (p *Page) MustFlush() bool { return p.activation != "" }

// Flush blocks until the steps recorded so far are durable.
func (p *Page) Flush(ctx context.Context) error {
	if len(p.entry.Steps) > 0 || len(p.entry.Labels) > 0 {
		p.writePartial()
	}
	return p.await(ctx)
}

// Tape encodes the last recorded step, so that Retell can restore it after a crash. It returns nil if there is no step, or if the run does
// not log its calls for replay. The result is valid until the next call to Tape.
func (p *Page) Tape() []byte {
	if p.activation == "" || len(p.entry.Steps) == 0 {
		return nil
	}
	c := coder{data: p.taped[:0]}
	c.tapedStep(&p.entry.Steps[len(p.entry.Steps)-1])
	p.taped = c.data
	return p.taped
}

// Retell adds a step that an earlier process encoded with Tape.
func (p *Page) Retell(taped []byte) {
	var step history.Step
	c := coder{text: string(taped), reading: true}
	if c.tapedStep(&step); !c.damaged {
		p.Add("", step)
	}
}

// Gave adds the answer to the call that was just recorded. It does nothing if the last step is not a call, or already has an output.
func (p *Page) Gave(answer *history.Data) {
	if n := len(p.entry.Steps); n > 0 && p.entry.Steps[n-1].Kind == history.Call && p.entry.Steps[n-1].Output == nil {
		p.entry.Steps[n-1].Output, p.dataBytes = answer, p.dataBytes+sizeOf(answer)
	}
}

// EndedAt records when a replayed run ended, which may have been before the crash.
func (p *Page) EndedAt(at time.Time) { p.endedAt = at }
