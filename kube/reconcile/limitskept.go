package reconcile

import (
	"strings"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// limitsKept sets a warning condition on a channel if a step's per-pod limit has no effect.
func (w *work) limitsKept() {
	if w.Dispatchers == nil {
		return
	}
	w.Dispatchers.mu.Lock()
	warnings := w.Dispatchers.notKept[w.log()]
	w.Dispatchers.mu.Unlock()
	if len(warnings) == 0 {
		_ = w.c.Conditions().ClearCondition(v1alpha1.ConditionLimitsKept) // cannot fail, as Ready does not depend on it
		return
	}
	w.c.Conditions().MarkFalse(v1alpha1.ConditionLimitsKept, "PodsNotChosen", "%s", strings.Join(warnings, ". "))
}
