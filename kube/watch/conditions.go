package watch

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"
	"knative.dev/pkg/apis"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Conditions returns the channels that are not ready, and the edits that are not in effect. The caller must not modify the result.
func (w *Watcher) Conditions() tables.Conditions {
	if c := w.conditions.Load(); c != nil {
		return *c
	}
	return tables.Conditions{}
}

// noteConditions updates the result of Conditions from all channels, and from the table that was built of the usable channels.
func (w *Watcher) noteConditions(channels []*v1alpha1.SidestepChannel, table *flow.Table) {
	refuses := make(map[string]string)
	for _, c := range table.Channels {
		if c.Refuses != "" {
			refuses[Key(c.Namespace, c.Name)] = c.Refuses
		}
	}
	all := tables.Conditions{Channels: make(map[string]tables.ChannelCondition)}
	for _, c := range channels {
		if !c.DeletionTimestamp.IsZero() {
			continue // the controller no longer updates these conditions
		}
		if is := c.Status.GetCondition(v1alpha1.ConditionConfigured); is.IsFalse() && is.Reason == "ConfigRefused" {
			all.EditRefused = is.Message
		}
		key, own := Key(c.Namespace, c.Name), tables.ChannelCondition{EditRefused: w.whyEditRefused(c)}
		if own.Reason, own.NotReady = whyNotReady(c, refuses[key]); own != (tables.ChannelCondition{}) {
			all.Channels[key] = own
		}
	}
	w.conditions.Store(&all)
}

// whyNotReady returns empty strings for a channel that works. refuses is why the dispatcher refuses the channel's events, if it does.
func whyNotReady(c *v1alpha1.SidestepChannel, refuses string) (reason, message string) {
	if is := c.Status.GetCondition(v1alpha1.ConditionTemplateFollowed); is.IsFalse() && is.Reason == v1alpha1.ReasonKindEdited {
		return is.Reason, is.Message
	}
	if is := c.Status.GetCondition(v1alpha1.ConditionReady); !is.IsTrue() {
		return cmp.Or(is.GetReason(), "NotReconciled"), cmp.Or(is.GetMessage(), "the channel is not set up yet; see the Deployment sidestep-controller")
	}
	for _, s := range c.Status.Subscribers {
		if s.Ready == corev1.ConditionFalse {
			return "SubscriptionUnusable", "a Subscription of channel " + c.Name + " cannot be used: " + s.Message
		}
	}
	if refuses != "" {
		return "RefusesEvents", "channel " + c.Name + " refuses events: " + refuses
	}
	return "", ""
}

func (w *Watcher) whyEditRefused(c *v1alpha1.SidestepChannel) string {
	if e := w.edits[Key(c.Namespace, sequence.PartOf(c.Name, c.Name).Flow)]; e != nil && e.late {
		name, _ := sequence.OwnerOf(c.Name)
		return "the Subscriptions of Sequence " + name + " do not agree with it, so its events may wait: see why it is not Ready, or undo the edit"
	}
	for _, t := range []apis.ConditionType{v1alpha1.ConditionBranchSubscribed, v1alpha1.ConditionTemplateFollowed} {
		if is := c.Status.GetCondition(t); is.IsFalse() && is.Reason != v1alpha1.ReasonKindEdited {
			return is.Message
		}
	}
	return c.Annotations[v1alpha1.EditRefusedAnnotation]
}
