package eventing

import (
	"context"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// maxRefusal limits the characters of a message that is copied to an annotation.
const maxRefusal = 2000

// noteRefusal annotates the owner's channel with the reason why the owner's spec is not in effect, or removes the annotation.
func (r *Shared) noteRefusal(ctx context.Context, owner client.Object, status *duckv1.Status, channel string) error {
	is := new(v1alpha1.SidestepChannel)
	if err := r.Client.Get(ctx, client.ObjectKey{Namespace: owner.GetNamespace(), Name: channel}, is); err != nil {
		return client.IgnoreNotFound(err)
	}
	if !metav1.IsControlledBy(is, owner) {
		return nil
	}
	next, why := is.DeepCopy(), refusalIn(status)
	delete(next.Annotations, v1alpha1.EditRefusedAnnotation)
	if why != "" {
		why = fmt.Sprintf("%s %s: %.*s", metav1.GetControllerOf(is).Kind, owner.GetName(), maxRefusal, why)
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, v1alpha1.EditRefusedAnnotation, why)
	}
	if is.Annotations[v1alpha1.EditRefusedAnnotation] == why {
		return nil
	}
	return client.IgnoreNotFound(r.Client.Patch(ctx, next, client.MergeFrom(is)))
}

// refusalIn returns the message of a condition that keeps the object's channel from being updated, or "".
func refusalIn(status *duckv1.Status) string {
	for _, c := range status.Conditions {
		switch c.Reason {
		case "DefinitionInvalid", "SpecInvalid", "ReferenceUnresolved", "AwaitsUpgrade", "AnnotationRefused", "SubscriberUnresolved",
			"DeadLetterSinkUnresolved", "ReferenceError", "DependencyDoesNotExist", "NoServiceAccount", "ChannelFailed":
			// Warnings have a severity, and refuse nothing. A Trigger's Ready and BrokerReady may only repeat its Broker's refusal.
			if c.IsFalse() && c.Severity == apis.ConditionSeverityError && c.Type != apis.ConditionReady && c.Type != eventingv1.TriggerConditionBroker {
				return c.Message
			}
		}
	}
	return ""
}
