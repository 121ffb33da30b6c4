// Package listed has the form in which a dead letter is listed. The engine, the admin API and the command share it;
// the command must not import the engine.
package listed

import "time"

// DeadLetter is an event that failed for good and is kept, as its subscription has no dead
// letter sink.
type DeadLetter struct {
	// Channel and Subscription are "namespace/name"; a subscription that is no longer in
	// the table has its UID.
	Channel      string `json:"channel"`
	Subscription string `json:"subscription"`
	// ID, Source and Type are the event's.
	ID     string `json:"id"`
	Source string `json:"source"`
	Type   string `json:"type"`
	// RunID and RunSource are the id and source that the sender gave the event, if a step has given it others since.
	RunID     string `json:"runId,omitempty"`
	RunSource string `json:"runSource,omitempty"`
	// WorkflowID is the run's $workflow.id, if the step is a workflow.
	WorkflowID string `json:"workflowId,omitempty"`
	// Time is when it was given up.
	Time time.Time `json:"time"`
	// Attempts were made; the last one had this Status, 0 for no answer, and failed for this Reason.
	// Answer is the beginning of the response's body.
	Attempts int    `json:"attempts"`
	Status   int    `json:"status"`
	Reason   string `json:"reason"`
	Answer   string `json:"answer,omitempty"`
	// Destination is the address that failed: the step's, or the reply address, as egress.Display shows it.
	Destination string `json:"destination"`
}
