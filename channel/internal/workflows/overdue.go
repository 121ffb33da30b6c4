package workflows

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// failedAttribute is when a run first became a dead letter. Such a run also gets the events whose time has been up since
// then: see waits/overdue.go. A sender that sets it only has its own run hear older events.
const failedAttribute = "sidestepfailed"

// noteFailure puts the time on the dead letter of a run that may listen.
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

// isStale reports whether the time of an event was up before a run failed: it has been kept for another dead letter.
func isStale(signal *join.Piece, run *event.Event) bool {
	failed, _ := time.Parse(time.RFC3339, run.Get(failedAttribute))
	return signal.Late && signal.Since.Add(workflow.EarlyEvent).Before(failed)
}
