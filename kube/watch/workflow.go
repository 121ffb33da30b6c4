package watch

import (
	"errors"
	"fmt"
	"slices"

	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/webhook"
	"github.com/sidestep-dev/sidestep/internal/workflow"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// whole returns a subscriber's complete spec. Spec.Consumers returns only the UID, name and generation of a workflow's subscriber.
func whole(c *v1alpha1.SidestepChannel, s *eventingduckv1.SubscriberSpec) *eventingduckv1.SubscriberSpec {
	if w := c.Spec.Workflow; w != nil && w.Subscriber.UID == s.UID {
		return &w.Subscriber
	}
	return s
}

// outlivesWorkflow reports whether the channel stores the unfinished runs of a deleted workflow. The sign is that the channel's name
// differs from the workflow's. We do not rely on an annotation, which a user without the right to edit workflows could forge.
func outlivesWorkflow(c *v1alpha1.SidestepChannel) bool {
	w := c.Spec.Workflow
	return w != nil && (w.Subscriber.Name == nil || *w.Subscriber.Name != c.Name)
}

// workflow builds the step that runs a channel's workflow. OIDC tokens for the given identity are sent only to the workflow's
// declared targets.
func (b *builder) workflow(namespace string, w *v1alpha1.WorkflowOfChannel, identity string) (*flow.Workflow, error) {
	step := &flow.Workflow{Definition: w.Definition, Hosts: w.Hosts, Broker: w.Broker, Listens: Listens(w)}
	step.Targets, step.Refusals = make(map[string]flow.Destination, len(w.Targets)), make(map[string]string)
	if broker := b.byKey[w.Broker]; broker != nil && b.Admits != nil && !b.Admits(broker, identity) {
		step.Refusals[w.Broker] = notAdmitted(broker)
	} else if broker == nil && w.Broker != "" {
		step.Refusals[w.Broker] = "the workflow's Broker is gone"
	}
	for name, address := range w.Targets {
		to, err := b.destination(namespace, address.URL, address.CACerts, address.Audience, identity)
		if to == nil && err == nil {
			err = errors.New("has no URL")
		}
		if err != nil {
			return nil, fmt.Errorf("target %s: %w", name, err)
		}
		// The target is one of our channels, but this workflow is not authorized to publish to it in-process. Sending over HTTP is no
		// alternative, because the workflow would get no answer. So make the call fail, and record why.
		if inner := b.ours(address.URL.URL()); inner != nil && to.Channel == "" {
			to = &flow.Destination{Channel: Key(inner.Namespace, inner.Name)}
			step.Refusals[to.Channel] = notAdmitted(inner)
			if wantsSignature(inner, namespace) {
				step.Refusals[to.Channel] = "the workflow " + to.Channel + " takes only signed webhooks, and events of its own namespace"
			}
		} else if inner == nil {
			annotated := b.stepAt(to.Target.URL)
			annotated.Apply(&to.Target)
			if annotated.Unrepeatable {
				step.Unrepeatable = append(step.Unrepeatable, name)
			}
		}
		step.Targets[name] = *to
	}
	slices.Sort(step.Unrepeatable)
	return step, nil
}

func webhookOf(c *v1alpha1.SidestepChannel) *flow.Webhook {
	if c.Spec.Workflow == nil {
		return nil
	}
	return webhook.In(c.Spec.Workflow.Definition)
}

func keepsInput(c *v1alpha1.SidestepChannel) bool {
	return c.Spec.Workflow != nil && workflow.KeepsInput(c.Spec.Workflow.Definition)
}

// wantsSignature reports whether c demands a webhook signature from a sender in the given namespace. Senders in c's own namespace are
// exempt.
func wantsSignature(c *v1alpha1.SidestepChannel, namespace string) bool {
	return c.Namespace != namespace && webhookOf(c) != nil
}

func notAdmitted(c *v1alpha1.SidestepChannel) string {
	kind, to := c.Recipient()
	return fmt.Sprintf("the workflow may not send to %s %s: name it in an EventPolicy without filters (from.ref)", kind.Kind, to.Name)
}

// Listens returns the filters for the Broker events that a workflow's runs can wait for.
func Listens(w *v1alpha1.WorkflowOfChannel) (all []flow.Listen) {
	for _, l := range w.Listens {
		one := flow.Listen{Filter: l.Filter, Attributes: l.Attributes}
		if l.Until != nil {
			one.Until = l.Until.Time
		}
		all = append(all, one)
	}
	return all
}

// ownWorkflow returns a workflow's channel if c belongs to a Trigger that was generated for that workflow. Otherwise it returns nil. The
// Trigger may deliver there without an EventPolicy, because the workflow itself asked for the events.
func (b *builder) ownWorkflow(c *v1alpha1.SidestepChannel) *flow.Destination {
	t := c.Spec.Trigger
	if t == nil || t.Workflow == "" || t.Subscriber.SubscriberURI == nil {
		return nil
	}
	to := b.ours(t.Subscriber.SubscriberURI.URL())
	if to == nil || to.Spec.Workflow == nil || to.Spec.Workflow.Subscriber.UID != t.Workflow {
		return nil
	}
	return &flow.Destination{Channel: Key(to.Namespace, to.Name)}
}

// CheckTarget checks the annotations of an object that a workflow calls. It rejects features that workflows do not support.
func CheckTarget(annotations map[string]string) error {
	a, _ := readAnnotations(annotations) // invalid values fall back to the safest setting
	return a.CheckTarget()
}
