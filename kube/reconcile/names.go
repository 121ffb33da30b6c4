package reconcile

import (
	"encoding/json"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence"
)

// namesFlawed records why the payload store cannot reserve unique names, which are needed to prevent duplicate runs. It also
// requeues all channels. An empty string clears the problem.
func (s *System) namesFlawed(flaw string) {
	s.mu.Lock()
	s.namesFlaw = flaw
	s.mu.Unlock()
	s.poke()
}

// runsOnce sets a warning condition if the channel must prevent duplicate runs, but the payload store cannot reserve unique names.
func (w *work) runsOnce() {
	if flaw := w.settings.namesFlaw; flaw != "" && takesNames(w.c) {
		w.c.Conditions().MarkFalse(v1alpha1.ConditionRunsOnce, "StoreLacksCondition", "%s", flaw)
		return
	}
	_ = w.c.Conditions().ClearCondition(v1alpha1.ConditionRunsOnce) // cannot fail, as Ready does not depend on it
}

// takesNames reports whether a channel reserves unique names, which it does for deduplication and scheduled workflows.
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
