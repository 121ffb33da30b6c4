package serve

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	eventingv1beta3 "knative.dev/eventing/pkg/apis/eventing/v1beta3"
	"knative.dev/eventing/pkg/apis/feature"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// The expected name comes from Knative's own test.
func TestAnEventTypeIsCalledAsKnativeCallsIt(t *testing.T) {
	owner := &metav1.ObjectMeta{Namespace: "default", Name: "example"}
	if got := eventTypeName(owner, typeAndSource{"events.type", "events.source"}); got != "et-example-eaed2996d719048dfae11b607d68b7ad" {
		t.Error(got)
	}
}

func TestEventTypesAreBounded(t *testing.T) {
	scheme := runtime.NewScheme()
	if err := eventingv1beta3.AddToScheme(scheme); err != nil {
		t.Fatal(err)
	}
	var log strings.Builder
	flags := feature.Flags{}
	var c v1alpha1.SidestepChannel
	c.Namespace, c.Name = "ns", "b-kn-broker"
	c.Spec.Broker = &v1alpha1.BrokerOfChannel{Name: "b", UID: "u"}
	api := fake.NewClientBuilder().WithScheme(scheme).Build()
	replica := func() *eventTypes {
		return &eventTypes{
			features: func() feature.Flags { return flags }, object: func(string) *v1alpha1.SidestepChannel { return &c }, api: api,
			logger: slog.New(slog.NewTextHandler(&log, nil)), fresh: make(chan struct{}, 1), seen: make(map[types.NamespacedName]*seenTypes),
		}
	}
	enter := func(r *eventTypes, from, to int) (made int) {
		t.Helper()
		for i := from; i < to; i++ {
			r.entered(&channel.Channel{Namespace: "ns", Name: "b-kn-broker"}, &event.Event{Type: "ordered", Source: fmt.Sprint("/orders/", i)})
		}
		if err := r.makeAll(t.Context()); err != nil {
			t.Fatal(err)
		}
		var all eventingv1beta3.EventTypeList
		if err := api.List(t.Context(), &all); err != nil {
			t.Fatal(err)
		}
		return len(all.Items)
	}
	one, other := replica(), replica()
	if n := enter(one, 0, 10); n != 0 {
		t.Errorf("%d were made while the feature is off", n)
	}
	flags[feature.EvenTypeAutoCreate] = feature.Enabled
	if n := enter(one, 0, 60); n != 60 {
		t.Errorf("%d were made, want 60", n)
	}
	if n := enter(other, 50, 90); n != 90 {
		t.Errorf("there are %d with another dispatcher's, want 90", n)
	}
	for range 2 {
		if n := enter(one, 100, 200); n != maxEventTypes {
			t.Errorf("there are %d at the end, want %d", n, maxEventTypes)
		}
		one.forget()
	}
	for _, r := range []*eventTypes{one, replica()} { // a replica that has already hit the limit, and a fresh one
		log.Reset()
		enter(r, 0, 2*maxEventTypes)
		want := 1
		if r == one {
			want = 0
		}
		if n := strings.Count(log.String(), "no more EventTypes"); n != want {
			t.Errorf("it was said %d times that there are too many, want %d", n, want)
		}
	}
}
