package reconcile

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/client-go/tools/events"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
)

// reconciling returns a function that reconciles c and returns the updated channel.
func reconciling(
	t *testing.T, api client.Client, swap *swapbackend.Backend, state *clusterbackends.State, c *v1alpha1.SidestepChannel, now func() time.Time,
) func() *v1alpha1.SidestepChannel {
	r := &Reconciler{
		Client: api, Direct: api, Events: events.NewFakeRecorder(100), Discarded: prometheus.NewCounter(prometheus.CounterOpts{Name: "discarded"}),
		Dispatchers: NewDispatchers(api, "sys", nil, "1", slog.New(slog.DiscardHandler)),
		Backend:     func(context.Context) (*swapbackend.Backend, error) { return swap, nil },
		Settings:    func(context.Context) (Settings, error) { return Settings{State: state}, nil },
		Now:         now,
	}
	return func() *v1alpha1.SidestepChannel {
		t.Helper()
		key := client.ObjectKeyFromObject(c)
		for range 5 {
			// Ignore errors from the parts of a channel that this fixture does not set up.
			_, _ = r.Reconcile(t.Context(), ctrl.Request{NamespacedName: key})
			r.Dispatchers.Round(t.Context())
		}
		is := new(v1alpha1.SidestepChannel)
		if err := api.Get(t.Context(), key, is); err != nil {
			t.Fatal(err)
		}
		if is.Status.Place == nil {
			t.Fatalf("it has no log: %+v", is.Status.Conditions)
		}
		return is
	}
}

// A new channel gets the requested partitions and can add more later. A PerKey channel keeps its initial count.
func TestPartitionsOfAChannel(t *testing.T) {
	for name, tt := range map[string]struct {
		ordering               v1alpha1.Ordering
		first, otherwise, then int
		want, wantThen         int
	}{
		"none":                {want: 0, wantThen: 0},
		"as the settings say": {otherwise: 3, want: 3, wantThen: 3},
		"more":                {then: 4, want: 0, wantThen: 4},
		"fewer":               {first: 6, then: 4, want: 6, wantThen: 6},
		"of keys":             {ordering: v1alpha1.PerKey, first: 3, then: 6, want: 3, wantThen: 3},
	} {
		t.Run(name, func(t *testing.T) {
			swap := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
			t.Cleanup(func() { _ = swap.Close(context.Background()) })
			if err := swap.Add("a", membackend.New(membackend.Options{})); err != nil {
				t.Fatal(err)
			}
			c := named("c")
			c.Spec.Ordering, c.Spec.Partitions = tt.ordering, tt.first
			c.Spec.Subscribers = append(c.Spec.Subscribers, sub("u", 1))
			state := new(clusterbackends.State)
			state.Homes.Default, state.Config.Dispatch.Partitions = "a", tt.otherwise
			api := apiServer(t, c)
			reconcile := reconciling(t, api, swap, state, c, time.Now)
			if got := reconcile().Status.Place; got.Partitions != tt.want {
				t.Errorf("it has %d partitions, want %d", got.Partitions, tt.want)
			}
			is := reconcile()
			is.Spec.Partitions = tt.then
			if err := api.Update(t.Context(), is); err != nil {
				t.Fatal(err)
			}
			if got := reconcile().Status.Place; got.Partitions != tt.wantThen || got.Growing != 0 {
				t.Errorf("then it is at %+v, want %d partitions", got, tt.wantThen)
			}
			for i := range max(tt.wantThen, 1) {
				if _, err := swap.Member("a").Lag(t.Context(), backend.Partition("n/c", i), "u"); err != nil {
					t.Errorf("partition %d has not the group: %v", i, err)
				}
			}
		})
	}
}
