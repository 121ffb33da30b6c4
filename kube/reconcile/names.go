package reconcile

import (
	"encoding/json"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence"
)

// namesFlawed is payloadstores.Config.NamesFlawed.
func (s *System) namesFlawed(flaw string) {
	s.mu.Lock()
	s.namesFlaw = flaw
	s.mu.Unlock()
	s.poke()
}

// runsOnce says in a condition that the payload store cannot decide on the names that the channel's runs take.
func (w *work) runsOnce() {
	if flaw := w.settings.namesFlaw; flaw != "" && takesNames(w.c) {
		w.c.Conditions().MarkFalse(v1alpha1.ConditionRunsOnce, "StoreLacksCondition", "%s", flaw)
		return
	}
	_ = w.c.Conditions().ClearCondition(v1alpha1.ConditionRunsOnce) // fails only for a part of Ready
}

// takesNames reports whether a channel deduplicates, or has a workflow that starts by the clock.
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
