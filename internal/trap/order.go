package trap

import (
	"strings"

	"github.com/sidestep-dev/sidestep/channel/flow"
)

// Traps in which the order of a PerKey flow ends at a step.
const (
	KeyRemoved     Kind = "KeyRemoved"
	InnerUnordered Kind = "InnerUnordered"
)

// KeyRemovedText describes KeyRemoved.
func KeyRemovedText(step string) string {
	return step + " has answered with an empty partitionkey, so later steps get such events in any order: leave the attribute out to keep the key"
}

// HasInnerUnordered reports whether s is an ordered step that waits for an unordered flow.
func HasInnerUnordered(v *flow.View, s *flow.Step) bool {
	if !s.Channel.Ordered || s.Kind != flow.CallsFlow {
		return false
	}
	inner := v.ByLog(s.Calls)
	return inner != nil && !inner.Ordered
}

// InnerUnorderedText describes InnerUnordered.
const InnerUnorderedText = "the order by key ends at this step, which is an unordered flow, so events go on in the order in which that flow finishes them: " +
	"to keep the order, call a Sequence with ordering: PerKey"

// OrderIgnored looks at the annotations of a Trigger that is not ordered. If the annotation of another Broker asks for order, it returns
// that annotation's name and a warning.
func OrderIgnored(annotations map[string]string) (name, warning string) {
	const kafka, rabbit = "kafka.eventing.knative.dev/delivery.order", "rabbitmq.eventing.knative.dev/parallelism"
	switch order := annotations[kafka]; {
	case annotations["sidestep.dev/ordering"] != "":
		return "", ""
	case order != "" && !strings.EqualFold(order, "unordered"):
		name = kafka
	case strings.TrimSpace(annotations[rabbit]) == "1":
		name = rabbit
	default:
		return "", ""
	}
	return name, name + " has no effect here, so events arrive in any order: " +
		"annotate the Trigger with sidestep.dev/ordering: PerKey and give its events a partitionkey, or with Unordered if that is meant"
}
