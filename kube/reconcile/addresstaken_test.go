package reconcile

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

func TestAnAddressThatLeadsElsewhereIsWithdrawn(t *testing.T) {
	ownedBy := func(kind, name string) []metav1.OwnerReference {
		if kind == "" {
			return nil
		}
		controls := true
		return []metav1.OwnerReference{{APIVersion: "flows.knative.dev/v1", Kind: kind, Name: name, UID: "other", Controller: &controls}}
	}
	for _, tc := range []struct {
		owner, holder, leadsTo string
		subscribers            int
		says                   string
	}{
		{"Sequence", "InMemoryChannel", "imc", 0, "InMemoryChannel c, so events are being lost"},
		{"Parallel", "KafkaChannel", "kafka", 0, "kubectl -n n patch parallel/f"},
		{"Broker", "InMemoryChannel", "imc", 0, "the Broker stays on that channel"},
		{"Broker", "InMemoryChannel", "imc", 1, "events are being lost"},
		{"", "InMemoryChannel", "imc", 0, "another name"},
		{"", "", "elsewhere", 0, "delete it"},
		{"", "", "ours", 0, "delete it"},
		{"Sequence", v1alpha1.Kind, "ours", 0, "delete it"},
	} {
		c := named("c")
		c.OwnerReferences, c.Spec.Subscribers = ownedBy(tc.owner, "f"), make([]eventingduckv1.SubscriberSpec, tc.subscribers)
		c.Status.Address = &duckv1.Addressable{URL: apis.HTTP("published.example")}
		s := service(c, tc.leadsTo)
		s.OwnerReferences = ownedBy(tc.holder, "c")
		api := apiServer(t, c, s)
		w := &work{Reconciler: &Reconciler{Client: api, Direct: api, Dispatcher: "ours"}, c: c, settings: new(Settings)}
		err := w.reach(t.Context())
		w.address(t.Context(), true)
		ready := c.Conditions().GetCondition(v1alpha1.ConditionReady)
		if (c.Status.Address != nil) != (tc.leadsTo == "ours") || !ready.IsFalse() || !strings.Contains(ready.Message, tc.says) {
			t.Errorf("%+v: address %v, %+v", tc, c.Status.Address, ready)
		}
		if err == nil && w.again == 0 {
			t.Errorf("%+v: the Service is not checked again", tc)
		}
	}
}
