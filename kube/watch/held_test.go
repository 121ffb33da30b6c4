package watch

import (
	"fmt"
	"testing"

	"k8s.io/apimachinery/pkg/types"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// The channel that holds a removed Trigger's events must reject new ones, which would bypass the filter and the EventPolicy.
func TestNoAddressLeadsToTheEventsOfARemovedSubscription(t *testing.T) {
	wantClosed(t, map[string]string{adminapi.RemovedAnnotation: "pay-kn-trigger"}, nil)
}

func TestNoAddressLeadsToTheEventsThatWaitForARollback(t *testing.T) {
	wantClosed(t, nil, map[string]string{ReturnedLabel: "true"})
}

// wantClosed checks that a channel with these annotations and labels delivers its stored events, but accepts no new ones.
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

func TestTheHeldChannelsOfAFlowLeadToEachOther(t *testing.T) {
	step := func(namespace, name string, n int, held bool) *v1alpha1.SidestepChannel {
		from := fmt.Sprint("greet-kn-sequence-", n)
		c := inNamespace(namespace, name, 1, eventingduckv1.SubscriberSpec{
			UID: types.UID(namespace + name), Name: &from, SubscriberURI: parsed(t, fmt.Sprint("http://s", n)),
			ReplyURI: parsed(t, "http://"+hostOf("a", fmt.Sprint("greet-kn-sequence-", n+1))),
		})
		if held {
			c.Annotations = map[string]string{adminapi.RemovedAnnotation: from}
		}
		return c
	}
	first, second := step("a", "removed-0", 0, true), step("a", "removed-1", 1, true)
	for name, tt := range map[string]struct {
		channels []*v1alpha1.SidestepChannel
		next     string
	}{
		"all are held":           {[]*v1alpha1.SidestepChannel{first, second}, "a/removed-1"},
		"the next one is back":   {[]*v1alpha1.SidestepChannel{first, second, step("a", "greet-kn-sequence-1", 1, false)}, "a/greet-kn-sequence-1"},
		"from a living channel":  {[]*v1alpha1.SidestepChannel{step("a", "greet-kn-sequence-0", 0, false), second}, ""},
		"from another namespace": {[]*v1alpha1.SidestepChannel{step("b", "removed-0", 0, true), second}, ""},
		"into another namespace": {[]*v1alpha1.SidestepChannel{first, step("b", "removed-1", 1, true)}, ""},
	} {
		table, _, problems := Table(tt.channels, Options{})
		s := table.Channels[0].Subscriptions[0]
		if len(problems) > 0 || s.Reply.Channel != tt.next || s.Part.Flow != "greet-kn-sequence" {
			t.Errorf("%s: the step of flow %q answers to %+v, want channel %q: %v", name, s.Part.Flow, s.Reply, tt.next, problems)
		}
		if _, err := engine(t).Apply(table); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A held channel keeps its step's old UID until the controller deletes it. It knows nothing of the recreated flow's joins and edits.
func TestAnInnerFlowReturnsToTheRecreatedFlowAndNotToItsHeldChannel(t *testing.T) {
	const position = "greet-kn-sequence-0"
	step := func(name, uid string) *v1alpha1.SidestepChannel {
		return inNamespace("a", name, 1, eventingduckv1.SubscriberSpec{UID: types.UID(uid), Name: new(position), SubscriberURI: parsed(t, "http://inner")})
	}
	viewOf := func(channels ...*v1alpha1.SidestepChannel) *flow.View {
		table, _, problems := Table(channels, Options{})
		v, err := flow.NewView(1, table, nil)
		if err != nil || len(problems) > 0 {
			t.Fatal(err, problems)
		}
		return v
	}
	call := flow.Return{UID: "old", Steps: viewOf(step(position, "old")).Step("old").Steps(), Namespace: "a", Flow: "greet-kn-sequence"}
	held := step("removed-0", "old")
	held.Annotations = map[string]string{adminapi.RemovedAnnotation: position}
	for name, tt := range map[string]struct {
		view *flow.View
		want string
	}{
		"the flow is deleted":      {viewOf(held), "old"},
		"only its channel is back": {viewOf(held, inNamespace("a", position, 1)), "old"},
		"the flow is back":         {viewOf(held, step(position, "new")), "new"},
	} {
		if s, _ := tt.view.StepOf(call); s == nil {
			t.Errorf("%s: the answer has no step to return to, want %q", name, tt.want)
		} else if s.UID != tt.want {
			t.Errorf("%s: the answer returns to %q, want %q", name, s.UID, tt.want)
		}
	}
}
