package workflows

import (
	"cmp"
	"errors"

	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// faultAttributes describe a dead letter's fault. They are removed when the run goes on.
var faultAttributes = []string{letters.InnerAttribute, history.RoundAttribute, history.ItemAttribute}

// describeFault sets the faultAttributes of a run's dead letter.
func (w *activation) describeFault(o *engine.Outcome) {
	if o.Verdict != engine.Failed {
		return
	}
	var inner join.Keys
	for _, call := range w.intake.step.Interrupted {
		if key, waited := join.ParseKey(call.Name); waited {
			inner = inner.With(key)
		} else if caller, isFlow := w.flowCaller(call); isFlow {
			inner = inner.With(waits.LinkKey(caller))
		}
	}
	letter := o.Position
	if letter.Event == nil {
		letter = w.At().Position
	}
	fault := cmp.Or(w.intake.step.Fault, new(workflow.Error))
	for i, value := range []string{string(inner), fault.Round, fault.Item} {
		if name := faultAttributes[i]; value != letter.Event.Get(name) {
			if letter.Event = letter.Event.Without(name); value != "" {
				letter.Event = letter.Event.With(event.Attribute{Name: name, Value: value})
			}
			*o = o.At(w.step, letter)
		}
	}
}

// isOldFailure reports whether p is the failure of a flow that has been redriven since. Such a signal stays in the mailbox if the flow
// failed at about the same time as the run.
func (w *activation) isOldFailure(p *join.Piece, run *event.Event) (bool, error) {
	if p.Outcome != join.Failed || flow.RunOf(run).Redrives == 0 {
		return false, nil
	}
	key, _ := p.Names()
	wait, err := w.rt.Links.Wait(w.Context(), key)
	if err != nil || wait == nil || wait.Caller.ID == "" {
		return false, err
	}
	waiting := w.rt.Callers.Resume(wait.Caller)
	defer waiting.Close()
	answer, err := waiting.Look(w.Context())
	if err != nil && !callers.IsNoAnswer(err) {
		return false, errors.Join(event.ErrPayloadUnavailable, err)
	}
	return errors.Is(err, callers.ErrPending) || err == nil && answer.Failure == nil, nil
}
