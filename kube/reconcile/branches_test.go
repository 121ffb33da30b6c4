package reconcile

import (
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence"
)

func TestABranchThatAReadyParallelHasNotSubscribedSaysSo(t *testing.T) {
	for name, tt := range map[string]struct {
		ready      string
		observed   int64
		subscribed bool
		says       bool
	}{
		"Knative is stuck":          {"True", 2, false, true},
		"a Service is missing":      {"False", 2, false, false},
		"the edit was not seen yet": {"True", 1, false, false},
		"all is well":               {"True", 2, true, false},
	} {
		p := &unstructured.Unstructured{Object: map[string]any{
			"apiVersion": sequence.FlowsVersion, "kind": sequence.ParallelKind,
			"metadata": map[string]any{"namespace": "ns", "name": "p", "generation": int64(2)},
			"status":   map[string]any{"observedGeneration": tt.observed, "conditions": []any{map[string]any{"type": "Ready", "status": tt.ready}}},
		}}
		w := &work{Reconciler: &Reconciler{Direct: fake.NewClientBuilder().WithObjects(p).Build()}, c: new(v1alpha1.SidestepChannel)}
		if w.c.Namespace, w.c.Name = "ns", "p-kn-parallel-2"; tt.subscribed {
			w.c.Spec.Subscribers = []eventingduckv1.SubscriberSpec{{UID: "a"}}
		}
		w.branch(t.Context())
		if is := w.c.Conditions().GetCondition(v1alpha1.ConditionBranchSubscribed); is.IsFalse() != tt.says || (w.again == 0) != tt.subscribed {
			t.Errorf("%s: the condition is %+v, and is looked at again in %v", name, is, w.again)
		}
	}
}
