package watch

import (
	"slices"
	"testing"

	"k8s.io/apimachinery/pkg/types"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

func TestASequenceIsPausedWhileItsSubscriptionsDisagree(t *testing.T) {
	var all []*v1alpha1.SidestepChannel
	for _, name := range []string{"a-kn-sequence-0", "a-kn-sequence-1", "b-kn-sequence-0", "other"} {
		all = append(all, made(name, eventingduckv1.SubscriberSpec{
			UID: types.UID("of-" + name), Name: &name, Generation: 1, SubscriberURI: parsed(t, "http://step.example"),
		}))
	}
	all[0].Spec.Subscribers[0].ReplyURI = parsed(t, "http://"+hostOf("n", "a-kn-sequence-1"))
	paused := func(mayWait func(string) bool) (names []string) {
		table, _, _ := Table(all, Options{MayWait: mayWait})
		for _, c := range table.Channels {
			if s := c.Subscriptions[0]; s.Paused && s.Editing {
				names = append(names, c.Name)
			}
		}
		return names
	}
	always := func(string) bool { return true }
	if got := paused(always); got != nil {
		t.Errorf("%v are paused, and nothing was changed", got)
	}
	all[0].Spec.Subscribers[0].Generation = 2
	all[3].Spec.Subscribers[0].Generation = 2 // change a channel outside any Sequence, which must not be paused
	if got, want := paused(always), []string{"a-kn-sequence-0", "a-kn-sequence-1"}; !slices.Equal(got, want) {
		t.Errorf("%v are paused, want %v", got, want)
	}
	if got := paused(func(string) bool { return false }); got != nil {
		t.Errorf("%v are paused for too long", got)
	}
	all[0].Spec.Subscribers[0].SubscriberURI = parsed(t, "http://other.example")
	if got := paused(func(string) bool { return false }); len(got) != 2 {
		t.Errorf("%v are paused while a new step is half applied, want all of the Sequence", got)
	}
	all[0].Status.Positions[0].Subscriber.Generation = 2 // the status catches up with the spec, which ends the pause
	if got := paused(always); got != nil {
		t.Errorf("%v are still paused", got)
	}
	name := "a-kn-sequence-2"
	all = append(all, made(name, eventingduckv1.SubscriberSpec{UID: "new", Name: &name, Generation: 1, SubscriberURI: parsed(t, "http://step.example")}))
	if got, want := paused(always), []string{"a-kn-sequence-0", "a-kn-sequence-1", name}; !slices.Equal(got, want) {
		t.Errorf("with a new last step that no other leads to, %v are paused, want %v", got, want)
	}
}
