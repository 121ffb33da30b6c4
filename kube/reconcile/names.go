package reconcile

import (
	"encoding/json"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence"
)

// runsOnce sets a warning condition if the channel should prevent duplicate runs but cannot. We detect a duplicate by reserving the event's
// source and id in the payload store, and not every store supports that.
func (w *work) runsOnce() {
	if flaw := w.settings.NamesFlaw; flaw != "" && takesNames(w.c) {
		w.c.Conditions().MarkFalse(v1alpha1.ConditionRunsOnce, "StoreLacksCondition", "%s", flaw)
		return
	}
	_ = w.c.Conditions().ClearCondition(v1alpha1.ConditionRunsOnce) // cannot fail, as Ready does not depend on it
}

// takesNames reports whether a channel prevents duplicate runs by reserving their names in the payload store. Deduplicating flows and
// scheduled workflows do.
func takesNames(c *v1alpha1.SidestepChannel) bool {
	if c.Spec.Deduplicate != "" && !sequence.IsInner(c.Name) {
		return true
	}
	var definition struct {
		Schedule struct{ Cron, Every, After any }
	}
	return c.Spec.Workflow != nil && json.Unmarshal([]byte(c.Spec.Workflow.Definition), &definition) == nil &&
		(definition.Schedule.Cron != nil || definition.Schedule.Every != nil || definition.Schedule.After != nil)
}
