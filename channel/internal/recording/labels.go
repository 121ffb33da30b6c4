package recording

import (
	"bytes"
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// This file labels workflow runs that are slow to start. Labels are computed from the input, normally by the run itself. If the run has
// not started when its "accepted" history entry is written, we compute them here, from a copy of the input. Doing that up front would
// delay the sender, and decode every input twice.

// Labeller computes the labels of the run that e will start at the workflow s. CanLabel is a cheap check of whether to call Label.
type Labeller interface {
	CanLabel(s *flow.Step, e *event.Event) bool
	Label(ctx context.Context, s *flow.Step, e *event.Event, set func(name, value string))
}

const (
	// maxInputs bounds the memory of copied inputs. Each copy is charged an extra inputOverhead for its attributes and its goroutine.
	maxInputs     = 32 << 20
	inputOverhead = 8 << 10
	labelTimeout  = time.Minute
)

// keepInput saves e in the page that records its acceptance, if the workflow has labels. It copies the data, because the sender's
// buffer is about to be reused.
func (p *Page) keepInput(e *event.Event) {
	r, f := p.recorder, p.flow
	if f.kind == kindWorkflow && r.Labeller.CanLabel(f.first, e) && r.inputs.Take(f.namespace, e.Size()+inputOverhead, maxInputs) {
		p.input = new(*e)
		p.input.Data = bytes.Clone(e.Data)
	}
}

// releaseInput frees the copy of the workflow's input that keepInput made. Call it exactly once. If label is true, a goroutine first
// computes the run's labels from the copy, and records them.
func (p *Page) releaseInput(label bool) {
	r, f, e := p.recorder, p.flow, p.input
	if e == nil {
		return
	}
	release := func() { r.inputs.Add(f.namespace, -e.Size()-inputOverhead) }
	if !label {
		release()
		return
	}
	r.spawn("labels", func(ctx context.Context) {
		defer release()
		ctx, cancel := context.WithTimeout(ctx, labelTimeout)
		defer cancel()
		_ = panics.Contain(r.Logger.Logger, func() error { // recover here, because spawn would retry the same input
			if labels := r.newPage(f, f.first, e); labels != nil {
				labels.entry.Began, labels.entry.Ended = p.entry.Began, p.entry.Began
				labels.identify("labels")
				if r.Labeller.Label(ctx, f.first, e, labels.Label); labels.entry.Labels != nil {
					labels.write()
				}
			}
			return nil
		})
	})
}
