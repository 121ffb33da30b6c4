package reconcile

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"knative.dev/pkg/apis"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

func TestAServiceRequeuesTheChannelsThatCallItsURI(t *testing.T) {
	c := &v1alpha1.SidestepChannel{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "c"}}
	c.Status.Positions = make([]v1alpha1.Position, 3)
	c.Status.Positions[1].Subscriber.SubscriberURI, c.Status.Positions[2].Subscriber.SubscriberURI = apis.HTTP("a.ns.svc"), apis.HTTP("b.other.svc")
	r := &Reconciler{Client: apiServer(t, c)}
	for name, want := range map[string]int{"a": 1, "b": 0} {
		if got := r.referringTo(t.Context(), &metav1.PartialObjectMetadata{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name}}); len(got) != want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
