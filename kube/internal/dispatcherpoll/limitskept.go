package dispatcherpoll

import (
	"strings"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// MarkLimitsKept sets a warning condition on a channel if a step's per-pod limit has no effect.
func MarkLimitsKept(r *Dispatchers, c *v1alpha1.SidestepChannel) {
	if r == nil {
		return
	}
	r.mu.Lock()
	warnings := r.notKept[c.Namespace+"/"+c.Name]
	r.mu.Unlock()
	if len(warnings) == 0 {
		_ = c.Conditions().ClearCondition(v1alpha1.ConditionLimitsKept) // cannot fail, as Ready does not depend on it
		return
	}
	c.Conditions().MarkFalse(v1alpha1.ConditionLimitsKept, "PodsNotChosen", "%s", strings.Join(warnings, ". "))
}
