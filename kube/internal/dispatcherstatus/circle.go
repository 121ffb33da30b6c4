package dispatcherstatus

import "strings"

// CircleReason is the reason in the Kubernetes event and condition that report a cycle of Triggers.
const CircleReason = "TriggersInACircle"

// CircleMessage returns the message that reports a cycle of Triggers.
func CircleMessage(triggers []string) string {
	return "Triggers answer each other in a circle, each event up to 255 times: " + strings.Join(triggers, ", ") +
		". Have a step answer with another type, or narrow a filter"
}
