package watch

import (
	"testing"

	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/internal/ops/adminapi"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// The channel for a removed Trigger's events has its step, but neither its filter nor its Broker's EventPolicy.
func TestNoAddressLeadsToTheEventsOfARemovedSubscription(t *testing.T) {
	wantClosed(t, map[string]string{adminapi.RemovedAnnotation: "pay-kn-trigger"}, nil)
}

func TestNoAddressLeadsToTheEventsThatWaitForARollback(t *testing.T) {
	wantClosed(t, nil, map[string]string{ReturnedLabel: "true"})
}

// wantClosed checks that a channel with these annotations and labels delivers its events, and takes no others.
func wantClosed(t *testing.T, annotations, labels map[string]string) {
	t.Helper()
	held := inNamespace("b", "removed-1", 1, eventingduckv1.SubscriberSpec{UID: "t", SubscriberURI: parsed(t, "http://x")})
	held.Annotations, held.Labels = annotations, labels
	other := inNamespace("a", "c", 1,
		eventingduckv1.SubscriberSpec{UID: "1", ReplyURI: parsed(t, "http://dispatcher.example/b/removed-1")},
		eventingduckv1.SubscriberSpec{UID: "2", ReplyURI: parsed(t, "http://"+hostOf("b", "removed-1"))})
	table, _, problems := Table([]*v1alpha1.SidestepChannel{other, held}, Options{Dispatcher: "dispatcher.example"})
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	for _, s := range table.Channels[0].Subscriptions {
		if s.Reply.Channel != "" {
			t.Errorf("subscription %s of another namespace reaches it", s.UID)
		}
	}
	d := engine(t)
	if _, err := d.Apply(table); err != nil {
		t.Fatal(err)
	}
	v := d.Hold()
	defer v.Release()
	if v.ByName("b", "removed-1") != nil || v.ByHost(hostOf("b", "removed-1")) != nil {
		t.Error("it takes events from outside")
	}
	if _, ok := d.State("t"); !ok {
		t.Error("its events are not delivered")
	}
}
