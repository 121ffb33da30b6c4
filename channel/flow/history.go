package flow

import "time"

// DefaultHistory is the default for History.Keep. It applies to workflows, and to other flows that enable history.
const DefaultHistory = 7 * 24 * time.Hour

// History configures how a flow's runs are recorded. The zero value selects the defaults; see DefaultHistory.
type History struct {
	// Keep is how long a run's history is kept after the run ends. A negative value disables history.
	Keep time.Duration `json:",omitempty"`
	// Data, if true, adds inputs, outputs and error details to the history.
	Data bool `json:",omitempty"`
	// Labels is a comma-separated list of the event attributes by which runs can be searched.
	Labels string `json:",omitempty"`
}

// LifecycleTarget names the sink that is notified when runs start and end. It is a key in Workflow.Targets and in the workflow's
// metadata.
const LifecycleTarget = "sidestep.dev/lifecycle"
