package watch

import (
	"testing"

	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

func TestOnlyItsOwnNamespaceReachesAWebhookWithoutASignature(t *testing.T) {
	own := eventingduckv1.SubscriberSpec{UID: "w", Name: new("hook")}
	hook := inNamespace("shop", "hook", 1, own)
	hook.Spec.Workflow = &v1alpha1.WorkflowOfChannel{
		Subscriber: own, Definition: `{"document":{"metadata":{"sidestep.dev/webhook":{"scheme":"stripe","secret":"s"}}}}`,
	}
	for namespace, want := range map[string]string{"shop": "shop/hook", "other": ""} {
		sender := inNamespace(namespace, "c", 1, eventingduckv1.SubscriberSpec{UID: "1", ReplyURI: parsed(t, "http://"+hostOf("shop", "hook"))})
		table, _, problems := Table([]*v1alpha1.SidestepChannel{sender, hook}, Options{})
		if len(problems) > 0 || table.Channels[1].Webhook == nil {
			t.Fatalf("the table has no webhook: %v", problems)
		}
		if got := table.Channels[0].Subscriptions[0].Reply.Channel; got != want {
			t.Errorf("replies of %s are stored in %q, want %q", namespace, got, want)
		}
	}
}
