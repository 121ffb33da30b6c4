package dispatcherstatus

import "strings"

// CircleReason is the reason of the Kubernetes event, and of the condition, that report a circle of Triggers.
const CircleReason = "TriggersInACircle"

// CircleMessage returns their message.
func CircleMessage(triggers []string) string {
	return "Triggers answer each other in a circle, each event up to 255 times: " + strings.Join(triggers, ", ") +
		". Have a step answer with another type, or narrow a filter"
}
