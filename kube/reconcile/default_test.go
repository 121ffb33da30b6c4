package reconcile

import (
	"context"
	"errors"
	"testing"

	"k8s.io/apimachinery/pkg/runtime"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/events"
	eventingv1alpha1 "knative.dev/eventing/pkg/apis/eventing/v1alpha1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
)

// apiServer returns a fake client that holds c and the other objects.
func apiServer(t *testing.T, c *v1alpha1.SidestepChannel, others ...client.Object) client.Client {
	t.Helper()
	s := runtime.NewScheme()
	if err := errors.Join(clientgoscheme.AddToScheme(s), v1alpha1.AddToScheme(s), eventingv1alpha1.AddToScheme(s)); err != nil {
		t.Fatal(err)
	}
	api := fake.NewClientBuilder().WithScheme(s).WithStatusSubresource(c).WithObjects(c).Build()
	for _, o := range others {
		if err := api.Create(t.Context(), o); err != nil {
			t.Fatal(err)
		}
	}
	return api
}

// reconciled reconciles c once while the backend is unavailable, and returns the result.
func reconciled(t *testing.T, c *v1alpha1.SidestepChannel) *v1alpha1.SidestepChannel {
	t.Helper()
	api := apiServer(t, c)
	r := &Reconciler{
		Client: api, Direct: api, Events: events.NewFakeRecorder(10), Dispatcher: "d.example",
		Backend:  func(context.Context) (*swapbackend.Backend, error) { return nil, backend.ErrUnavailable },
		Settings: func(context.Context) (Settings, error) { return Settings{State: new(clusterbackends.State)}, nil },
	}
	key := client.ObjectKeyFromObject(c)
	if _, err := r.Reconcile(t.Context(), ctrl.Request{NamespacedName: key}); !errors.Is(err, backend.ErrUnavailable) {
		t.Fatalf("got %v, want that the backend is away", err)
	}
	got := new(v1alpha1.SidestepChannel)
	if err := api.Get(t.Context(), key, got); err != nil {
		t.Fatal(err)
	}
	return got
}

func TestOnlyNewChannelsGetThePresentDefault(t *testing.T) {
	c := named("new")
	c.Generation = 1
	got := reconciled(t, c)
	if got.Status.DefaultShortCircuit != v1alpha1.Always || got.Status.ObservedGeneration != 1 {
		t.Errorf("a new channel has %q in a status of generation %d", got.Status.DefaultShortCircuit, got.Status.ObservedGeneration)
	}
	if got.Spec.ShortCircuit != "" {
		t.Errorf("what its author wrote was changed: %q", got.Spec.ShortCircuit)
	}
	c = named("old")
	c.Generation, c.Status.ObservedGeneration = 2, 1
	if got := reconciled(t, c); got.Status.DefaultShortCircuit != "" || got.Status.ObservedGeneration != 2 {
		t.Errorf("one that was there before has %q in a status of generation %d", got.Status.DefaultShortCircuit, got.Status.ObservedGeneration)
	}
}
