package watch

import (
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/types"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// ofBroker returns the channel of a ready Broker.
func ofBroker(name string) *v1alpha1.SidestepChannel {
	c := made(name + "-kn-broker")
	c.Spec.Broker = &v1alpha1.BrokerOfChannel{Name: name, UID: types.UID("uid-" + name)}
	c.Status.Positions = []v1alpha1.Position{{Subscriber: c.Spec.Consumers()[0], State: v1alpha1.Active}}
	return c
}

// ofTrigger returns the channel of a Trigger on the given Broker.
func ofTrigger(t *testing.T, name, broker string) *v1alpha1.SidestepChannel {
	t.Helper()
	c := made(name + "-kn-trigger")
	c.Generation = 1
	c.Spec.Trigger = &v1alpha1.TriggerOfChannel{Broker: "n/" + broker + "-kn-broker", Subscriber: eventingduckv1.SubscriberSpec{
		UID: types.UID("uid-" + name), Generation: 1, SubscriberURI: parsed(t, "http://step.n.svc.cluster.local"),
		ReplyURI: parsed(t, "http://"+broker+"-kn-broker-kn-channel.n.svc.cluster.local"),
	}}
	c.Status.Positions = []v1alpha1.Position{{Subscriber: c.Spec.Trigger.Subscriber, State: v1alpha1.Active}}
	return c
}

func TestABrokerAndItsTriggersAreInTheTable(t *testing.T) {
	trigger := ofTrigger(t, "t", "b")
	trigger.Spec.Trigger.Filters = []eventingv1.SubscriptionsAPIFilter{
		{Not: &eventingv1.SubscriptionsAPIFilter{Exact: map[string]string{"type": "x"}}},
		{Any: []eventingv1.SubscriptionsAPIFilter{{Prefix: map[string]string{"type": "a"}}, {CESQL: "source = 'b'"}}},
	}
	table, status, problems := Table([]*v1alpha1.SidestepChannel{ofBroker("b"), trigger}, Options{})
	if problems != nil {
		t.Fatal(problems)
	}
	b, tr := table.Channels[0], table.Channels[1]
	if !b.Broker || len(b.Subscriptions) != 1 || b.Subscriptions[0].UID != "uid-b" || b.Subscriptions[0].Reply != nil {
		t.Errorf("the Broker is %+v", b)
	}
	if tr.Trigger == nil || tr.Trigger.Broker != "n/b-kn-broker" || len(tr.Hosts) != 0 || tr.Subscriptions[0].Reply.Channel != "n/b-kn-broker" {
		t.Errorf("the Trigger is %+v", tr)
	}
	if status["n/t-kn-trigger"].Subscriptions["uid-t"] != 1 {
		t.Errorf("the status has %+v", status)
	}
	for _, e := range []struct {
		typ, source string
		want        bool
	}{{"x", "b", false}, {"ab", "c", true}, {"c", "b", true}, {"c", "c", false}} {
		if got := tr.Trigger.Filter.Match(&event.Event{Type: e.typ, Source: e.source}); got != e.want {
			t.Errorf("type %s from %s: %v", e.typ, e.source, got)
		}
	}
}

func TestATriggerWhoseFilterCannotBeUsedGetsNothingNewAndKeepsWhatItHas(t *testing.T) {
	c := ofTrigger(t, "t", "b")
	c.Spec.Trigger.Filters = []eventingv1.SubscriptionsAPIFilter{{CESQL: "type ="}}
	if err := CheckSubscriber(c, &c.Spec.Trigger.Subscriber); err == nil || !strings.Contains(err.Error(), "filters: ") {
		t.Errorf("got %v", err)
	}
	table, told, problems := Table([]*v1alpha1.SidestepChannel{c}, Options{})
	got := table.Channels[0]
	if len(problems) != 1 || got.Trigger.Broker != "" || len(got.Subscriptions) != 1 || !got.Subscriptions[0].Paused {
		t.Errorf("problems %v, table %+v", problems, got)
	}
	if entry := told[Key(c.Namespace, c.Name)]; len(entry.Subscriptions) != 0 {
		t.Errorf("the controller is told that it is delivered to: %+v", entry)
	}
}

// A Trigger may have a subscriber URL that cannot be called. Its events then become dead letters.
func TestATriggerMayHaveAnySubscriber(t *testing.T) {
	c := ofTrigger(t, "t", "b")
	c.Spec.Trigger.Subscriber.SubscriberURI = parsed(t, "bad://uri")
	table, _, problems := Table([]*v1alpha1.SidestepChannel{c}, Options{})
	if problems != nil || table.Channels[0].Subscriptions[0].Subscriber.URL != "bad://uri" {
		t.Errorf("problems %v, table %+v", problems, table.Channels[0])
	}
}

func TestFiltersAreCompiledAgainOnlyWhenTheyChange(t *testing.T) {
	c, gone := ofTrigger(t, "t", "b"), ofTrigger(t, "gone", "b")
	for _, c := range []*v1alpha1.SidestepChannel{c, gone} {
		c.Spec.Trigger.Attributes = map[string]string{"type": "a"}
	}
	get, kept := keepFilters(nil, nil)
	first, err := get(c)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := get(gone); err != nil {
		t.Fatal(err)
	}
	get, next := keepFilters(kept, nil)
	if same, _ := get(c); same != first {
		t.Error("it was compiled anew")
	}
	if len(next) != 1 {
		t.Errorf("%d are kept, and one is used", len(next))
	}
	c = c.DeepCopy()
	c.Generation++
	if other, _ := get(c); other == first {
		t.Error("it is that from before the change")
	}
}

func TestOnlyTheTriggerOfAWorkflowHasPatterns(t *testing.T) {
	for _, workflow := range []types.UID{"", "uid-w"} {
		c := ofTrigger(t, "t", "b")
		c.Spec.Trigger.Workflow = workflow
		c.Spec.Trigger.Filters = []eventingv1.SubscriptionsAPIFilter{{Any: []eventingv1.SubscriptionsAPIFilter{{Exact: map[string]string{"type": `order\..*`}}}}}
		f, err := Filter(c)
		if err != nil || f.Match(&event.Event{Type: "order.paid"}) != (workflow != "") || f.Match(&event.Event{Type: "my.order.paid"}) {
			t.Errorf("with the workflow %q: the filter %v matches wrongly (error: %v)", workflow, f, err)
		}
	}
}
