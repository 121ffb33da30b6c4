package reconcile

import (
	"context"
	"strings"
	"testing"
	"time"

	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
)

func TestAChannelIsReconciledAgainWhileItsBackendIsAway(t *testing.T) {
	s := &Settings{State: new(clusterbackends.State), Away: map[string]error{"a": backend.ErrUnavailable}}
	s.State.Homes.Default = "a"
	w := &work{c: named("c"), settings: s}
	if away := w.backendIsDown(); !away || w.again == 0 {
		t.Errorf("away: %t, reconciled again after %v", away, w.again)
	}
}

// With a stale cache, an extra reconciliation may register a deleted channel's log again. That must not keep its backend open.
func TestAChannelThatIsGoneKeepsNoBackendOpen(t *testing.T) {
	c := named("c")
	c.Status.Backend, c.Status.Place = "embedded", &v1alpha1.Place{Home: "b"}
	r := remove(t, c)
	stale := apiServer(t, c.DeepCopy())
	if r.served() {
		t.Fatal("the channel is not removed")
	}
	request, fresh := ctrl.Request{NamespacedName: client.ObjectKeyFromObject(c)}, r.Client
	for _, r.Client = range []client.Client{stale, fresh} {
		if _, err := r.Reconcile(t.Context(), request); err != nil {
			t.Fatal(err)
		}
	}
	if err := r.swap.Remove(t.Context(), "b"); err != nil {
		t.Error(err)
	}
}

// Dispatchers keep publishing while a lost log is recreated, so their routing tables must keep the channel and its subscriptions.
func TestALostLogOrGroupIsMadeAnewInOneReconciliation(t *testing.T) {
	for name, lose := range map[string]func(context.Context, backend.Backend) error{
		"group": func(ctx context.Context, b backend.Backend) error { return b.DeleteGroup(ctx, "n/c", "u") },
		"log":   func(ctx context.Context, b backend.Backend) error { return b.DeleteLog(ctx, "n/c") },
	} {
		t.Run(name, func(t *testing.T) {
			swap := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
			t.Cleanup(func() { _ = swap.Close(context.Background()) })
			if err := swap.Add("a", membackend.New(membackend.Options{})); err != nil {
				t.Fatal(err)
			}
			c := named("c")
			c.Spec.Subscribers = append(c.Spec.Subscribers, sub("u", 1), sub("v", 1))
			state := new(clusterbackends.State)
			state.Homes.Default = "a"
			api := apiServer(t, c)
			c = reconciling(t, api, swap, state, c, time.Now)()
			if err := lose(t.Context(), swap.Member("a")); err != nil {
				t.Fatal(err)
			}
			r := remove(t, named("other"))
			r.Client, r.Direct = api, api
			w := &work{Reconciler: r.Reconciler, c: c.DeepCopy(), stored: c, settings: &Settings{State: state}, now: time.Now(), admin: swap}
			if err := w.lags(t.Context()); err != nil {
				t.Fatal(err)
			}
			for _, p := range w.c.Status.Positions {
				if _, err := swap.Lag(t.Context(), "n/c", string(p.Subscriber.UID)); err != nil || p.State != v1alpha1.Active {
					t.Errorf("position %s is %s: %v", p.Subscriber.UID, p.State, err)
				}
			}
			if told := r.nextEvent(); !strings.Contains(told, "Warning PositionLost") {
				t.Errorf("events: %q", told)
			}
		})
	}
}
