package workflows

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// failedAttribute records when a run was first dead-lettered, so that after a redrive it can get the events that it has missed (see
// waits/overdue.go). It needs no signature: a sender who forges it only makes their own run receive older events.
const failedAttribute = "sidestepfailed"

// noteFailure records in a run's dead letter when the run first failed, so that after a redrive it can get the events that it missed.
func (w *activation) noteFailure(o *engine.Outcome) {
	if o.Verdict != engine.Failed || len(w.step.Workflow.Listens) == 0 || hasFailed(w.At().Event) {
		return
	}
	letter := o.Position
	if letter.Event == nil {
		letter = w.At().Position
	}
	letter.Event = letter.Event.With(event.Attribute{Name: failedAttribute, Value: time.Now().UTC().Format(time.RFC3339)})
	*o = o.At(w.step, letter)
}

func hasFailed(run *event.Event) bool { return run.Get(failedAttribute) != "" }

// isStale reports whether an event is too old for a redriven run. Such a run gets the events that expired while it was a dead letter, but
// not the events that had expired before it failed.
func isStale(signal *join.Piece, run *event.Event) bool {
	failed, _ := time.Parse(time.RFC3339, run.Get(failedAttribute))
	return signal.Late && signal.Since.Add(workflow.EarlyEvent).Before(failed)
}
