package reconcile

import (
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

// circlesIn merges the Trigger cycles that the dispatchers report, because each may see only some of the Triggers.
func circlesIn(replies []reply) map[string][]string {
	return listsIn(replies, func(a *dispatcherstatus.Answer) map[string][]string { return a.Circles })
}

// circleOf returns the Triggers that form a cycle in a Broker. broker is the key of the Broker's channel.
func (r *Dispatchers) circleOf(broker string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.circles[broker]
}

// circle sets a warning condition on a Broker's channel if the replies of its Triggers form a cycle.
func (w *work) circle() {
	if w.c.Spec.Broker == nil {
		return
	}
	triggers := w.Dispatchers.circleOf(w.log())
	if len(triggers) == 0 {
		_ = w.c.Conditions().ClearCondition(v1alpha1.ConditionCircleFree) // cannot fail, as Ready does not depend on it
		return
	}
	w.c.Conditions().MarkFalse(v1alpha1.ConditionCircleFree, dispatcherstatus.CircleReason, "%s", dispatcherstatus.CircleMessage(triggers))
}
