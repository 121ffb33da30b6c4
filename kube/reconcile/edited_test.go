package reconcile

import (
	"testing"
	"time"

	"k8s.io/client-go/tools/events"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/pkg/apis"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

func TestEachEditOfASequenceHasItsOwnMinute(t *testing.T) {
	name := "s-kn-sequence-0"
	was, is := sub("a", 1), sub("a", 2)
	was.Name, is.Name = &name, &name
	c := named(name)
	c.Spec.Subscribers = []eventingduckv1.SubscriberSpec{is}
	c.Status.Positions = []v1alpha1.Position{at(v1alpha1.Active, was, -1)}
	sequence := written(t, `{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: s, namespace: "n"}, spec: {steps: [{uri: "http://x"}]}}`)
	subscription := written(t, `{apiVersion: messaging.knative.dev/v1, kind: Subscription,
		metadata: {name: s-kn-sequence-0, namespace: "n", uid: a, generation: 2}, spec: {subscriber: {uri: "http://x"}}}`)
	halfWay, agreed := apiServer(t, c.DeepCopy(), sequence.DeepCopy()), apiServer(t, c.DeepCopy(), sequence, subscription)
	now := time.Now()
	r := &Reconciler{Now: func() time.Time { return now }, Events: events.NewFakeRecorder(10)}
	for i, step := range []struct {
		after                 time.Duration
		newStep, agrees, held bool
	}{
		{0, false, false, true},
		{time.Second, false, true, false},
		{watch.EditMost, false, false, true}, // a second edit gets a fresh timeout
		{watch.EditMost, false, false, false},
		// If a step has changed, events wait even past the timeout. Otherwise they would skip a step.
		{time.Second, true, false, true},
		{time.Second, true, true, false},
	} {
		if step.newStep {
			is.SubscriberURI = apis.HTTP("other")
		}
		now = now.Add(step.after)
		if r.Client, r.Direct = halfWay, halfWay; step.agrees {
			r.Client, r.Direct = agreed, agreed
		}
		next := []v1alpha1.Position{at(v1alpha1.Active, is, -1)}
		(&work{Reconciler: r, c: c}).holdEdit(t.Context(), next)
		if held := next[0].Subscriber.Generation == 1; held != step.held {
			t.Errorf("look %d: the flow's events wait is %v", i, held)
		}
	}
}

// An edited Subscription becomes ready only when the dispatchers have seen the edit and paused the flow.
func TestDispatchersAreAskedForAnEditThatIsHeld(t *testing.T) {
	c := named("s-kn-sequence-0")
	c.Spec.Subscribers = []eventingduckv1.SubscriberSpec{sub("a", 2)}
	c.Status.Positions = []v1alpha1.Position{at(v1alpha1.Active, sub("a", 1), -1)}
	if got := (&work{c: c}).want().Subscriptions["a"]; got != 2 {
		t.Errorf("they are asked for generation %d, want 2", got)
	}
}
