// Package listed defines how a dead letter appears in listings. The engine, the admin API and the CLI share it. It is a separate
// package because the CLI must not import the engine.
package listed

import "time"

// DeadLetter is an event that failed permanently, and is stored because its subscription has no dead letter sink.
type DeadLetter struct {
	// Channel and Subscription are "namespace/name". Subscription is a UID if the subscription no longer exists.
	Channel      string `json:"channel"`
	Subscription string `json:"subscription"`
	// ID, Source and Type are the event's attributes.
	ID     string `json:"id"`
	Source string `json:"source"`
	Type   string `json:"type"`
	// RunID and RunSource identify the event that started the run. They are set only if they differ from ID and Source.
	RunID     string `json:"runId,omitempty"`
	RunSource string `json:"runSource,omitempty"`
	// WorkflowID is the run's $workflow.id, if the step is a workflow.
	WorkflowID string `json:"workflowId,omitempty"`
	// Time is when the event became a dead letter.
	Time time.Time `json:"time"`
	// Attempts is the number of delivery attempts. Status (0 without a response) and Reason describe the last one, and Answer is
	// the start of its response body.
	Attempts int    `json:"attempts"`
	Status   int    `json:"status"`
	Reason   string `json:"reason"`
	Answer   string `json:"answer,omitempty"`
	// Destination is the address that failed: the step's, or the reply address, as egress.Display shows it.
	Destination string `json:"destination"`
	// StepRemoved is set if the step that failed is no longer in the flow. A redrive must then be told to skip it.
	StepRemoved bool `json:"stepRemoved,omitempty"`
}
