package reconcile

import (
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"sigs.k8s.io/yaml"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// written parses text as an unstructured object.
func written(t *testing.T, text string) *unstructured.Unstructured {
	t.Helper()
	u := new(unstructured.Unstructured)
	if err := yaml.Unmarshal([]byte(text), &u.Object); err != nil {
		t.Fatal(err)
	}
	return u
}

func TestAnEditedTemplateThatAChannelDoesNotFollowIsSaid(t *testing.T) {
	yes, retry := true, int32(3)
	for _, tt := range []struct {
		name, template string
		generation     int
		want           []string
	}{
		{"alike", "{shortCircuit: Always, ordering: Unordered, delivery: {retry: 3}}", 2, nil},
		{"never edited", "{shortCircuit: Never}", 1, nil},
		{"another short circuit", "{shortCircuit: Never, delivery: {retry: 3}}", 2, []string{
			"the channelTemplate of Sequence s was edited", `patch sidestepchannel c --type merge -p '{"spec":{"shortCircuit":"Never"}}'`,
		}},
		{"nothing is left of it", "{}", 3, []string{`'{"spec":{"delivery":null,"shortCircuit":null}}'`}},
		{"a retention, and no replicas any more", "{shortCircuit: Always, delivery: {retry: 3}, kafka: {retention: 2h}}", 2, []string{
			`'{"spec":{"kafka":{"replicationFactor":null,"retention":"2h"}}}'`,
		}},
		{"another ordering", "{shortCircuit: Always, ordering: PerKey, delivery: {retry: 3}}", 2, []string{"delete sidestepchannel c"}},
		{"misspelt from the beginning", "{orderring: PerKey, delivery: {retrry: 3, deadLetterSink: {uri: 'http://x'}}, shard: 2}", 1, []string{
			"channelTemplate of Sequence s", "spec.orderring (did you mean ordering?)", "spec.delivery.retrry (did you mean retry?)", "spec.shard",
		}},
		{"misspelt by an edit", "{shortCircuit: Never, orderring: PerKey, delivery: {retry: 3}}", 2, []string{
			"spec.orderring (did you mean ordering?)", `'{"spec":{"shortCircuit":"Never"}}'`,
		}},
	} {
		c := named("c")
		c.Spec.Ordering, c.Spec.ShortCircuit, c.Spec.Delivery = v1alpha1.Unordered, v1alpha1.Always, &eventingduckv1.DeliverySpec{Retry: &retry}
		if strings.Contains(tt.template, "kafka") {
			c.Spec.Kafka = &v1alpha1.KafkaTopics{ReplicationFactor: 3}
		}
		c.OwnerReferences = []metav1.OwnerReference{{APIVersion: "flows.knative.dev/v1", Kind: "Sequence", Name: "s", UID: "x", Controller: &yes}}
		sequence := written(t, fmt.Sprintf(`
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: s, namespace: "n", uid: x, generation: %d}
spec: {channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: %s}}
`, tt.generation, tt.template))
		api, told := apiServer(t, c, sequence), events.NewFakeRecorder(10)
		w := &work{Reconciler: &Reconciler{Client: api, Direct: api, Events: told}, c: c}
		w.template(t.Context())
		w.template(t.Context()) // a second call must not emit another event
		got := c.Conditions().GetCondition(v1alpha1.ConditionTemplateFollowed)
		if (got != nil) != (tt.want != nil) || len(told.Events) != min(1, len(tt.want)) {
			t.Errorf("%s: condition %+v, %d events", tt.name, got, len(told.Events))
			continue
		}
		for _, want := range tt.want {
			if !strings.Contains(got.Message, want) {
				t.Errorf("%s: %s\nwant %s", tt.name, got.Message, want)
			}
		}
		if tt.want != nil && !got.IsFalse() {
			t.Errorf("%s: the condition is %s", tt.name, got.Status)
		}
	}
}

func TestTheFormatIsAskedOfTheSubscription(t *testing.T) {
	for delivery, want := range map[string]v1alpha1.Format{
		"": v1alpha1.FormatOfChannel, "delivery: {format: json}": v1alpha1.FormatJSON,
		"delivery: {format: binary}": v1alpha1.FormatBinary, "delivery: {retry: 3}": v1alpha1.FormatBinary,
	} {
		c, spec := named("c"), sub("a", 1)
		name, gone := "s", "gone"
		spec.Name = &name
		other := sub("b", 1)
		other.Name = &gone
		c.Status.Positions = []v1alpha1.Position{at(v1alpha1.Pending, spec, -1), at(v1alpha1.Active, other, -1)}
		subscription := written(t, `
apiVersion: messaging.knative.dev/v1
kind: Subscription
metadata: {name: s, namespace: "n"}
spec: {channel: {name: c}, `+delivery+`}
`)
		subscription.SetUID(types.UID("a"))
		api := apiServer(t, c, subscription)
		w := &work{Reconciler: &Reconciler{Client: api, Direct: api}, c: c}
		if !w.formats(t.Context()) {
			t.Errorf("{%s}: no news", delivery)
		}
		if got := c.Status.Positions; got[0].Format != want || got[1].Format != v1alpha1.FormatOfChannel {
			t.Errorf("{%s}: %q, and %q of one that is gone", delivery, got[0].Format, got[1].Format)
		}
		if w.formats(t.Context()) {
			t.Errorf("{%s}: it is asked again", delivery)
		}
		// A new generation of the subscription must clear the stored delivery format, so that it is read again.
		c.Spec.Subscribers = []eventingduckv1.SubscriberSpec{sub("a", 2)}
		if next, _ := positions(c, epoch); next[0].Format != "" {
			t.Errorf("{%s}: it is not asked of the next generation", delivery)
		}
	}
}
