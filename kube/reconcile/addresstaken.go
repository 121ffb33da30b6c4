package reconcile

import (
	"context"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Channels of all kinds call their Service NAME-kn-channel. When a flow's kind of channel is edited, Knative creates channels of the same
// names, moves the Subscriptions to them, and keeps the old channels. The address still leads to an old channel, which has no subscribers.

const (
	reasonAddressTaken = "AddressTaken"
	// takenPoll is how often a channel checks whether its address has become free, because the Services of others are not watched.
	takenPoll = 5 * time.Second
)

// addressTakenError says who has the Service behind a channel's address, and what to do.
type addressTakenError string

func (e addressTakenError) Error() string { return string(e) }

// foreignService returns the error for a Service that has the name of the channel's Service, but is not controlled by the channel.
func (w *work) foreignService(ctx context.Context, s *corev1.Service) error {
	holder := metav1.GetControllerOf(s)
	if holder != nil && (holder.Kind != v1alpha1.Kind || holder.Name != w.c.Name) {
		return addressTakenError(fmt.Sprintf("the address (Service %s) belongs to %s %s%s", s.Name, holder.Kind, holder.Name, w.takenAdvice(ctx, holder)))
	}
	err := fmt.Errorf("there is a Service %s/%s that is not this channel's; delete it, or give the channel another name", s.Namespace, s.Name)
	// A Service from a backup, or from a deleted channel of the same name, still leads to this channel.
	if w.reachable = s.Spec.ExternalName == w.Dispatcher; w.reachable {
		return err
	}
	return addressTakenError(err.Error())
}

// takenAdvice completes the sentence that names the holder of the address with the consequence and the remedy.
func (w *work) takenAdvice(ctx context.Context, holder *metav1.OwnerReference) string {
	const lost = ", so events are being lost. "
	remove := fmt.Sprintf("kubectl -n %s delete sidestepchannel %s", w.c.Namespace, w.c.Name)
	switch owner := metav1.GetControllerOf(w.c); {
	case owner == nil || holder.Name != w.c.Name:
	case owner.Kind == sequence.SequenceKind || owner.Kind == sequence.ParallelKind:
		flow, err := w.read(ctx, schema.FromAPIVersionAndKind(owner.APIVersion, owner.Kind), owner.Name)
		if err == nil && flow != nil && otherChannelKind(flow) != "" {
			return ". This channel is left over from an edit that was undone: " + remove
		}
		return lost + undoKindEdit(w.c.Namespace, owner, holder.APIVersion, holder.Kind)
	case owner.Kind == sequence.BrokerKind && w.c.Spec.Broker == nil:
		effect := ", so the Broker stays on that channel and is not ready. "
		if len(w.c.Spec.Subscribers) > 0 { // an older release published the address, and Knative moved the Subscriptions
			effect = lost
		}
		return fmt.Sprintf("%sTo move a Broker, see docs/start/moving.md. First name %s again in the ConfigMap in spec.config of Broker %s, and then run: %s",
			effect, holder.Kind, owner.Name, remove)
	}
	return ", so events sent there never reach this channel. Give one of the two another name"
}

// otherChannelKind returns the kind in a flow's channelTemplate, or "" if that is SidestepChannel.
func otherChannelKind(flow *unstructured.Unstructured) string {
	kind, _, _ := unstructured.NestedString(flow.Object, "spec", "channelTemplate", "kind")
	if kind == v1alpha1.Kind {
		return ""
	}
	return kind
}

// undoKindEdit returns the instructions that put a flow back on its former kind of channel.
func undoKindEdit(namespace string, flow *metav1.OwnerReference, apiVersion, kind string) string {
	return fmt.Sprintf("To move a flow, see docs/start/moving.md. First undo the edit: kubectl -n %[1]s patch %[2]s --type merge -p "+
		`'{"metadata":{"annotations":{%[3]q:"true"}},"spec":{"channelTemplate":{"apiVersion":%[4]q,"kind":%[5]q,"spec":null}}}'`+
		" && kubectl -n %[1]s annotate %[2]s %[3]s-",
		namespace, strings.ToLower(flow.Kind)+"/"+flow.Name, v1alpha1.AllowChannelChangeAnnotation, apiVersion, kind)
}
