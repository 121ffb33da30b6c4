package recording

import (
	"bytes"
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// A workflow run normally computes its labels from its input when it starts. A run that is slow to start would therefore appear in history
// without labels. This file computes the labels from a copy of the input, if the run has not started when its "accepted" history entry is
// written. Doing that for every event on arrival would delay the sender, and decode every input twice.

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

// keepInput saves a copy of the workflow's input e, so that the run's labels can be computed later. It copies the data too, because the
// sender's buffer is about to be reused.
func (p *Page) keepInput(e *event.Event) {
	r, f := p.recorder, p.flow
	if f.kind == kindWorkflow && r.Labeller.CanLabel(f.first, e) && r.inputs.Take(f.namespace, e.Size()+inputOverhead, maxInputs) {
		p.input = new(*e)
		p.input.Data = bytes.Clone(e.Data)
	}
}

// releaseInput frees the copy of the workflow's input that keepInput made. Call it exactly once. Pass true to first compute and record the
// run's labels from that copy, in the background.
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
