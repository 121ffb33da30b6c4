package eventing

import (
	"cmp"
	"context"
	"errors"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
	"github.com/sidestep-dev/sidestep/sequence"
)

// setDurability copies the workflow's durability setting to the desired channel, want. The existing channel, is, may be nil. Older
// dispatchers cannot read the call log that DurableCalls needs, so until they are gone, it returns errAwaitsUpgrade instead. A dispatcher
// that is merely unreachable never turns the call log off.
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
