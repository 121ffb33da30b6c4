package reconcile

import (
	"context"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
)

// deleteNamespace makes the namespace n and begins its deletion, which a finalizer holds up.
func deleteNamespace(t *testing.T, api client.Client) {
	t.Helper()
	n := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "n", Finalizers: []string{"example.com/channels"}}}
	if err := api.Create(t.Context(), n); err != nil {
		t.Fatal(err)
	}
	if err := api.Delete(t.Context(), n); err != nil {
		t.Fatal(err)
	}
}

func TestAChannelIsDeletedAsSoonAsItsNamespaceIs(t *testing.T) {
	swap := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
	t.Cleanup(func() { _ = swap.Close(context.Background()) })
	if err := swap.Add("a", membackend.New(membackend.Options{})); err != nil {
		t.Fatal(err)
	}
	c := named("c")
	c.Spec.Subscribers = append(c.Spec.Subscribers, sub("u", 1))
	state := new(clusterbackends.State)
	state.Homes.Default, state.Config.Dispatch.DrainOnDelete = "a", time.Minute
	api := apiServer(t, c)
	if is := reconciling(t, api, swap, state, c, time.Now)(); !is.DeletionTimestamp.IsZero() {
		t.Fatal("it is deleted before its namespace")
	}
	deleteNamespace(t, api)
	n := new(corev1.Namespace)
	if err := api.Get(t.Context(), client.ObjectKey{Name: "n"}, n); err != nil {
		t.Fatal(err)
	}
	if all := (&Reconciler{Client: api}).inEndingNamespace(t.Context(), n); len(all) != 1 || all[0].Name != "c" {
		t.Errorf("%v are looked at", all)
	}
	is := new(v1alpha1.SidestepChannel)
	if err := api.Get(t.Context(), client.ObjectKeyFromObject(c), is); err != nil {
		t.Fatal(err)
	}
	w := &work{Reconciler: &Reconciler{Client: api}, c: is}
	if err := w.keep(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := api.Get(t.Context(), client.ObjectKeyFromObject(c), is); err != nil || is.DeletionTimestamp.IsZero() {
		t.Errorf("it takes events still: %v", err)
	}
}

// Steps are deleted with their namespace, so events for them cannot be delivered.
func TestAChannelDoesNotWaitForDeliveriesThatCannotBe(t *testing.T) {
	for name, tt := range map[string]struct{ namespace, stays bool }{"alone": {false, true}, "with its namespace": {true, false}} {
		c := named("c")
		c.Status.Backend, c.Status.Place = "embedded", &v1alpha1.Place{Home: "a"}
		c.Status.Positions = []v1alpha1.Position{at(v1alpha1.Active, sub("s", 1), -1)}
		r := remove(t, c)
		if tt.namespace {
			deleteNamespace(t, r.Client)
		}
		r.log("a", "n/c", "s")
		r.publish("a", "n/c")
		r.publish("a", "n/c")
		if !r.served() {
			t.Fatalf("%s: it is gone at once", name)
		}
		r.now = r.now.Add(stuckAfter - time.Second)
		r.ack("a", "n/c", "s")
		if !r.served() {
			t.Fatalf("%s: it is gone while events are delivered", name)
		}
		r.now = r.now.Add(stuckAfter - time.Second)
		if !r.served() {
			t.Fatalf("%s: it is gone soon after a delivery", name)
		}
		r.now = r.now.Add(time.Second)
		if is := r.served(); is != tt.stays {
			t.Errorf("%s: it stays: %v", name, is)
		}
	}
}
