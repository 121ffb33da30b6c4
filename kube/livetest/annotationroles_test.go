package livetest

import (
	"cmp"
	"testing"

	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/roletest"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

func TestEachAnnotationHoldsOrWarnsInEachRole(t *testing.T) {
	w := begin(t)
	w.dispatcher("d-1", "127.0.0.1")
	bank, shadowed := w.service("bank", 80), w.service("shadowed", 80)
	w.annotate(shadowed, "sidestep.dev/shadow", "bank")
	at := func(name string) *apis.URL { return apis.HTTP(name + "." + w.namespace + ".svc.cluster.local") }
	for role, to := range map[string]eventingduckv1.SubscriberSpec{
		"step":   {SubscriberURI: at("bank")},
		"reply":  {SubscriberURI: at("other"), ReplyURI: at("bank")},
		"sink":   {SubscriberURI: at("other"), Delivery: &eventingduckv1.DeliverySpec{DeadLetterSink: &duckv1.Destination{URI: at("bank")}}},
		"shadow": {SubscriberURI: at("shadowed")},
	} {
		to.UID, to.Generation = w.make(role, v1alpha1.SidestepChannelSpec{}).UID, 1
		w.subscribe(role, to)
	}
	broker := w.broker("b")
	retry := func(times int) {
		patch := mergePatch(`{"spec": {"delivery": {"retry": %d, "backoffPolicy": "exponential", "backoffDelay": "PT0.2S"}}}`, times)
		if err := w.client.Patch(t.Context(), broker, patch); err != nil {
			t.Fatal(err)
		}
	}
	retry(10)
	trigger := w.trigger("t", "b", "t", at("bank").String())
	const ref, tasks = "{ref: {apiVersion: v1, kind: Service, name: bank}}", "do: [a: {set: {a: 1}}]"
	w.workflow("target", definition("sidestep.dev/targets: {t: "+ref+"}", tasks))
	w.workflow("workflow-sink", definition("sidestep.dev/channel: {delivery: {retry: 1, deadLetterSink: "+ref+"}}", tasks))
	w.workflowSays("target", "")
	w.workflowSays("workflow-sink", "")
	await.For(t, "the Trigger", w.triggerReady("t"))

	options := watch.Options{Retry: 20, Annotations: func(_, name string) map[string]string {
		return map[string]map[string]string{"bank": bank.Annotations, "shadowed": shadowed.Annotations}[name]
	}}
	roletest.EachAnnotation(t, func(annotations map[string]string, check roletest.Cells) {
		bank.Annotations = annotations
		if err := w.client.Update(t.Context(), bank); err != nil {
			t.Fatal(err)
		}
		for _, role := range roletest.Roles {
			await.For(t, role, func() error {
				c := w.get(cmp.Or(map[string]string{"trigger": "t-kn-trigger"}[role], role))
				conditions := c.Conditions()
				if is := new(v1alpha1.SidestepWorkflow); c.Spec.Workflow != nil {
					if err := w.client.Get(t.Context(), client.ObjectKeyFromObject(c), is); err != nil {
						return err
					}
					conditions = is.Conditions()
				}
				var s *flow.Subscription
				if table, _, _ := watch.Table([]*v1alpha1.SidestepChannel{c}, options); len(table.Channels) > 0 && len(table.Channels[0].Subscriptions) > 0 {
					s = table.Channels[0].Subscriptions[0]
				}
				return check(role, s, conditions.GetCondition(v1alpha1.ConditionTrapFree).GetMessage()+conditions.GetCondition(apis.ConditionReady).GetMessage())
			})
		}
	})

	w.annotate(bank, "sidestep.dev/repeatable", "false")
	retry(3)
	await.For(t, "the Trigger's warning of an inherited retry", func() bool {
		err := w.client.Get(t.Context(), client.ObjectKeyFromObject(trigger), trigger)
		return err == nil && trigger.Status.GetCondition(v1alpha1.ConditionTrapFree).GetReason() == "RetryInherited"
	})
}
