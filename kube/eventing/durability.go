package eventing

import (
	"cmp"
	"context"
	"errors"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
	"github.com/sidestep-dev/sidestep/sequence"
)

// setDurability copies the workflow's durability setting to the desired channel. The existing channel ("is") may be nil.
//
// DurableCalls records finished calls in a log that older dispatchers cannot read. If one of those runs, setDurability leaves the setting
// empty and returns errAwaitsUpgrade. An unreachable dispatcher can prolong this wait, but never starts it.
func (w *workflow) setDurability(ctx context.Context, is, want *v1alpha1.SidestepChannel) error {
	wanted := cmp.Or(w.file.Channel.Durability, sequence.DurableCalls)
	if w.Upgraded != nil && wanted == sequence.DurableCalls && (is == nil || is.Spec.Workflow.Durability != wanted) {
		waited := is != nil && is.Spec.Workflow.Durability == ""
		if err := w.Upgraded(ctx); errors.Is(err, dispatcherstatus.ErrOlder) || err != nil && waited {
			w.Conditions().MarkFalse(v1alpha1.ConditionCallsDurable, "AwaitsUpgrade",
				"it runs with durability: start, so a crash repeats finished calls, until all dispatchers are known to have a call log: %v", err)
			return errAwaitsUpgrade
		}
	}
	want.Spec.Workflow.Durability = wanted
	_ = w.Conditions().ClearCondition(v1alpha1.ConditionCallsDurable) // cannot fail, as Ready does not depend on it
	return nil
}
