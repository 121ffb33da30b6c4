package eventing

import (
	"cmp"
	"context"
	"errors"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
	"github.com/sidestep-dev/sidestep/sequence"
)

// setDurability gives a channel the durability of its file, unless an older dispatcher runs, which reads no call log. It then returns
// errAwaitsUpgrade. A dispatcher that only fails to answer takes the call log from no workflow. is may be nil.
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
	_ = w.Conditions().ClearCondition(v1alpha1.ConditionCallsDurable) // fails only for a part of Ready
	return nil
}
