package eventing

import (
	"context"
	"errors"
	"testing"

	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

func TestAWorkflowGetsItsCallLogOnceNoOlderDispatcherRuns(t *testing.T) {
	type moment struct {
		dispatchers error
		durability  string
	}
	older, silent := dispatcherstatus.ErrOlder, errors.New("no answer")
	for channel, moments := range map[string][]moment{
		"{}":                  {{older, ""}, {silent, ""}, {nil, "calls"}, {silent, "calls"}},
		"{durability: calls}": {{silent, "calls"}},
		"{durability: start}": {{older, "start"}, {nil, "start"}},
	} {
		w := &v1alpha1.SidestepWorkflow{ObjectMeta: meta("w"), Spec: v1alpha1.SidestepWorkflowSpec{
			Definition: "do: [a: {wait: PT1S}]\ndocument: {dsl: 1.0.3, namespace: n, name: w, version: 1.0.0, metadata: {sidestep.dev/channel: " + channel + "}}",
		}}
		c := newCluster(t, w)
		for i, m := range moments {
			r := &workflows{c.brokers.Shared, Options{Upgraded: func(context.Context) error { return m.dispatchers }}}
			result, err := r.Reconcile(t.Context(), ctrl.Request{NamespacedName: client.ObjectKeyFromObject(w)})
			c.get(w, "w")
			got, says := c.channel("w").Spec.Workflow.Durability, w.Conditions().GetCondition(v1alpha1.ConditionCallsDurable).IsFalse()
			if err != nil || got != m.durability || says != (got == "") || says && result.RequeueAfter == 0 {
				t.Errorf("%s, moment %d: got %q, %+v, %v and %+v; want %q", channel, i, got, result, err, w.Status.Conditions, m.durability)
			}
		}
	}
}
