package eventing

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/google/uuid"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// triggers creates the Trigger channels that feed Broker events to the workflow, deletes obsolete ones, and returns their readiness.
func (w *workflow) triggers(ctx context.Context, from *brokerOfWorkflow, to *duckv1.Addressable) (*apis.Condition, error) {
	ready, wanted := &apis.Condition{Status: corev1.ConditionTrue}, make(map[string]bool)
	for _, t := range w.file.Triggers {
		c, err := w.ensure(ctx, w.SidestepWorkflow, w.triggerChannel(t, from, to))
		if err != nil {
			return nil, err
		}
		if wanted[c.Name] = true; ready.IsTrue() {
			ready = subscribed(c)
		}
	}
	var all v1alpha1.SidestepChannelList
	if err := w.Client.List(ctx, &all, client.InNamespace(w.Namespace), client.UnsafeDisableDeepCopy); err != nil {
		return nil, fmt.Errorf("list channels: %w", err)
	}
	for i := range all.Items {
		c := &all.Items[i]
		if t := c.Spec.Trigger; t == nil || t.Workflow != w.UID || wanted[c.Name] || !c.DeletionTimestamp.IsZero() {
			continue
		}
		if err := w.Client.Delete(ctx, c.DeepCopy(), client.Preconditions{UID: &c.UID}); client.IgnoreNotFound(err) != nil {
			return nil, fmt.Errorf("delete channel %s: %w", c.Name, err)
		}
	}
	return ready, nil
}

// triggerChannel builds a channel that acts as a Trigger: it forwards the Broker's events to the workflow if they match t. The channel
// needs no OIDC identity, because only the ingress checks tokens, and these events bypass it.
func (w *workflow) triggerChannel(t manifest.WorkflowTrigger, from *brokerOfWorkflow, to *duckv1.Addressable) *v1alpha1.SidestepChannel {
	of := &v1alpha1.TriggerOfChannel{
		Broker: from.channel, Workflow: w.UID,
		Subscriber: eventingduckv1.SubscriberSpec{
			UID: types.UID(uuid.NewSHA1(uuid.Nil, []byte(string(w.UID)+t.Name)).String()), Name: &t.Name,
			SubscriberURI: to.URL, SubscriberCACerts: to.CACerts,
		},
	}
	var alternatives []eventingv1.SubscriptionsAPIFilter
	for _, attributes := range t.Filters {
		var all eventingv1.SubscriptionsAPIFilter
		for _, name := range slices.Sorted(maps.Keys(attributes)) {
			all.All = append(all.All, eventingv1.SubscriptionsAPIFilter{Exact: map[string]string{name: attributes[name]}})
		}
		alternatives = append(alternatives, all)
	}
	if len(alternatives) > 0 {
		of.Filters = []eventingv1.SubscriptionsAPIFilter{{Any: alternatives}}
	}
	return &v1alpha1.SidestepChannel{
		ObjectMeta: w.owned((&sequence.Trigger{Name: t.Name}).ChannelName()),
		Spec:       v1alpha1.SidestepChannelSpec{Trigger: of, ShortCircuit: from.mode},
	}
}
