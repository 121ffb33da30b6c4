package workflows

import (
	"context"
	"io"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/gunzip"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// labelledBytes limits the memory for decoding an input just to compute its labels. That memory is not charged to the budget.
const labelledBytes = 16 << 20

// CanLabel implements recording.Labeller.
func (*Runtime) CanLabel(s *flow.Step, e *event.Event) bool {
	return e.Type != flow.StoredRunType && e.Size() <= workflow.MaxData && !s.Channel.KeepsInput && workflow.MayHaveLabels(s.Workflow.Definition)
}

// Label implements recording.Labeller. It gives up on errors and expensive expressions, as the labels are set again when the run starts.
func (rt *Runtime) Label(ctx context.Context, s *flow.Step, e *event.Event, set func(name, value string)) {
	data := e.Data
	if e.Payload != nil {
		from, err := e.Payload.Open(ctx)
		if err != nil {
			return
		}
		defer from.Close()
		if data, err = io.ReadAll(from); err != nil {
			return
		}
	}
	rt.cpu.do(rt.computerOf(s).owner, func() {
		p, err := rt.programOf(s.Channel.Namespace, s.Workflow.Definition)
		if err == nil && gunzip.Is(e.ContentEncoding()) {
			data, err = gunzip.Bytes(data, workflow.MaxData, func(int) error { return ctx.Err() })
		}
		if err != nil || ctx.Err() != nil || !p.HasLabels() || workflow.MemoryOf(data) > labelledBytes {
			return
		}
		if run, err := p.Start(s.WorkflowID(flow.RunOf(e)), messageOf(e, data)); err == nil {
			run.Gate, run.GiveWay = rt.gate, func(workflow.Pause) bool { return false }
			run.Labels(time.Now, set)
		}
	})
}
