package trap

import "strings"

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
