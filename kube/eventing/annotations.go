package eventing

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"

	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// These annotations configure the SidestepChannel that implements a Broker. The short-circuit annotation goes on the Broker, and the
// ordering annotation on a Trigger. We also accept the ordering annotation of Knative's Kafka Broker.
const (
	shortCircuitAnnotation  = "sidestep.dev/short-circuit"
	orderingAnnotation      = "sidestep.dev/ordering"
	kafkaOrderingAnnotation = "kafka.eventing.knative.dev/delivery.order"
)

func shortCircuit(b *eventingv1.Broker) (v1alpha1.ShortCircuit, error) {
	switch mode := v1alpha1.ShortCircuit(b.Annotations[shortCircuitAnnotation]); mode {
	case "", v1alpha1.Colocated, v1alpha1.Always, v1alpha1.Never:
		return mode, nil
	default:
		return "", fmt.Errorf("annotation %s of Broker %s: want Colocated, Always or Never, got %q", shortCircuitAnnotation, b.Name, mode)
	}
}

// deduplicate converts a Broker's deduplication annotation to its channel's spec field. It returns "" if there is none.
func deduplicate(b *eventingv1.Broker) (string, error) {
	text, has := b.Annotations[sequence.DeduplicateAnnotation]
	if !has {
		return "", nil
	}
	d, err := sequence.ParseDeduplicate(text)
	if err != nil {
		return "", fmt.Errorf("annotation %s of Broker %s: %w", sequence.DeduplicateAnnotation, b.Name, err)
	}
	return d.String(), nil
}

// brokerHistory converts a Broker's history annotation to its channel's spec field. It returns nil if there is none.
func brokerHistory(b *eventingv1.Broker) (_ *v1alpha1.History, err error) {
	var h sequence.History
	if text, has := b.Annotations[sequence.HistoryAnnotation]; has {
		if h, err = manifest.ParseHistory(text); err != nil {
			return nil, fmt.Errorf("annotation %s of Broker %s: %w", sequence.HistoryAnnotation, b.Name, err)
		}
	}
	return historyOf(h), nil
}

func historyOf(h sequence.History) *v1alpha1.History {
	if h.Keep == 0 {
		return nil
	}
	out := &v1alpha1.History{Keep: max(h.Keep, 0).String(), Data: &h.Data}
	if h.Labels != "" {
		out.Labels = strings.Split(h.Labels, ",")
	}
	return out
}

func ordering(t *eventingv1.Trigger) (v1alpha1.Ordering, error) {
	switch o := v1alpha1.Ordering(t.Annotations[orderingAnnotation]); o {
	case v1alpha1.Unordered, v1alpha1.PerKey:
		return o, nil
	case "":
	default:
		return "", fmt.Errorf("annotation %s: want Unordered or PerKey, got %q", orderingAnnotation, o)
	}
	// Knative ignores the letter case. Earlier releases did not, so a Trigger with a join may be running with "Ordered". It must stay
	// unordered, because an ordered join is refused.
	if order := t.Annotations[kafkaOrderingAnnotation]; order == "ordered" || strings.EqualFold(order, "ordered") && t.Annotations[join.TypesAnnotation] == "" {
		return v1alpha1.PerKey, nil
	}
	return v1alpha1.Unordered, nil
}

// joinOf returns the join that a Trigger's annotations ask for, or nil.
func joinOf(t *eventingv1.Trigger, o v1alpha1.Ordering) (*v1alpha1.TriggerJoin, error) {
	spec, err := join.FromAnnotations(t.Annotations)
	switch {
	case spec == nil:
		return nil, err
	case o == v1alpha1.PerKey:
		return nil, &join.AnnotationError{Name: join.TypesAnnotation, Err: join.ErrOrdered}
	}
	return &v1alpha1.TriggerJoin{
		Join:  v1alpha1.Join{Within: spec.Within.String(), OnTimeout: t.Annotations[join.OnTimeoutAnnotation]},
		Types: spec.Types, By: spec.By,
	}, nil
}

// warnOfJoin warns that a Trigger's join annotations have no effect because b is not a Sidestep Broker. The warning is a
// Kubernetes event and not a condition, because another controller owns the Trigger's status.
func (w *trigger) warnOfJoin(b *eventingv1.Broker) {
	if slices.ContainsFunc(join.Annotations(), func(key string) bool { return w.Annotations[key] != "" }) {
		w.Events.Eventf(w.Trigger, b, corev1.EventTypeWarning, "JoinNotFollowed", "Reconcile",
			"The annotations sidestep.dev/join-* have no effect, and each event is delivered alone: Broker %s is not of the class %s", b.Name, Class)
	}
}
