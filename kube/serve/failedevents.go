package serve

import (
	"context"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/events"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

// failureRecorder emits Kubernetes events about Trigger cycles, and about CloudEvents that failed permanently and have no dead
// letter sink.
type failureRecorder struct {
	events  events.EventRecorder
	channel func(key string) *v1alpha1.SidestepChannel
}

// newFailureRecorder makes a failureRecorder that records until ctx ends.
func newFailureRecorder(ctx context.Context, kube kubernetes.Interface, channel func(key string) *v1alpha1.SidestepChannel) *failureRecorder {
	b := events.NewBroadcaster(&events.EventSinkImpl{Interface: kube.EventsV1()})
	b.StartRecordingToSink(ctx.Done())
	context.AfterFunc(ctx, b.Shutdown)
	return &failureRecorder{events: b.NewRecorder(clientgoscheme.Scheme, "sidestep-dispatcher"), channel: channel}
}

// lost implements replica.Config.Lost.
func (t *failureRecorder) lost(l telemetry.Lost) {
	about := t.about(l.Channel)
	if about == nil {
		return // the channel has been deleted
	}
	namespace, _, _ := strings.Cut(l.Channel, "/")
	why, advice := "there is no dead letter sink", ": name one in delivery.deadLetterSink"
	if l.SinkFailed {
		why, advice = telemetry.FailedSink, ""
	}
	reason, rest := "EventsDropped", "dropped, as "+why+advice
	if l.Kept {
		reason = "DeadLettersKept"
		rest = fmt.Sprintf("kept, as %s: kubectl sidestep dead list -n %s", why, namespace)
	}
	events := "events"
	if l.Events == 1 {
		events = "event"
	}
	t.events.Eventf(about, nil, corev1.EventTypeWarning, reason, "Deliver", "%d %s failed for good, as %s: %s", l.Events, events, l.Why, rest)
}

// circle implements replica.Engine.Circle. It emits a warning about a cycle of Triggers.
func (t *failureRecorder) circle(broker string, triggers []string) {
	if about := t.about(broker); about != nil {
		t.events.Eventf(about, nil, corev1.EventTypeWarning, dispatcherstatus.CircleReason, "Deliver", "%s", dispatcherstatus.CircleMessage(triggers))
	}
}

// about returns the user-facing object for a channel: its Broker, its workflow, or else the channel itself. It returns nil if the
// channel is gone.
func (t *failureRecorder) about(key string) *corev1.ObjectReference {
	c := t.channel(key)
	if c != nil && c.Spec.Trigger != nil {
		if b := t.channel(c.Spec.Trigger.Broker); b != nil {
			c = b
		}
	}
	if c == nil {
		return nil
	}
	kind, to := c.Recipient()
	return &corev1.ObjectReference{APIVersion: kind.GroupVersion().String(), Kind: kind.Kind, Namespace: to.Namespace, Name: to.Name, UID: to.UID}
}
