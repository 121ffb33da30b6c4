package watch

import (
	"slices"
	"testing"

	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	duckv1 "knative.dev/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

func TestTable_NamesTheUnrepeatableTargetsOfAWorkflow(t *testing.T) {
	own := eventingduckv1.SubscriberSpec{UID: "w", Name: new("order")}
	c := inNamespace("shop", "order", 1, own)
	c.Spec.Workflow = &v1alpha1.WorkflowOfChannel{Subscriber: own, Definition: "{}", Targets: map[string]duckv1.Addressable{
		"charge": {URL: parsed(t, "http://charge")}, "ship": {URL: parsed(t, "http://ship")},
	}}
	table, _, problems := Table([]*v1alpha1.SidestepChannel{c}, Options{Unrepeatable: func(url string) bool { return url == "http://charge" }})
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	if got := table.Channels[0].Subscriptions[0].Workflow.Unrepeatable; !slices.Equal(got, []string{"charge"}) {
		t.Errorf("got %q, want only charge", got)
	}
}
