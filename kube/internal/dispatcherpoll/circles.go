package dispatcherpoll

import (
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

// circlesIn merges the Trigger cycles that the dispatchers report, because each may see only some of the Triggers.
func circlesIn(replies []Reply) map[string][]string {
	return listsIn(replies, func(a *dispatcherstatus.Answer) map[string][]string { return a.Circles })
}

// circleOf returns the Triggers that form a cycle in a Broker. broker is the key of the Broker's channel.
func (r *Dispatchers) circleOf(broker string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.circles[broker]
}

// MarkCircle sets a warning condition on a Broker's channel if the replies of its Triggers form a cycle.
func MarkCircle(r *Dispatchers, c *v1alpha1.SidestepChannel) {
	if c.Spec.Broker == nil {
		return
	}
	triggers := r.circleOf(c.Namespace + "/" + c.Name)
	if len(triggers) == 0 {
		_ = c.Conditions().ClearCondition(v1alpha1.ConditionCircleFree) // cannot fail, as Ready does not depend on it
		return
	}
	c.Conditions().MarkFalse(v1alpha1.ConditionCircleFree, dispatcherstatus.CircleReason, "%s", dispatcherstatus.CircleMessage(triggers))
}
