package flow

import "time"

// DefaultHistory is History.Keep for a workflow that says nothing, and for a history without that field.
const DefaultHistory = 7 * 24 * time.Hour

// History has the settings for recording a flow's runs. The zero value is the default: see DefaultHistory.
type History struct {
	// Keep is how long a run is remembered after its end; negative: not at all.
	Keep time.Duration `json:",omitempty"`
	// Data: inputs, outputs and the details of errors are remembered, too.
	Data bool `json:",omitempty"`
	// Labels names the attributes by which runs can be found, with commas between them.
	Labels string `json:",omitempty"`
}

// LifecycleTarget is the name, among Workflow.Targets, of the sink that is told when runs start and end. It is also the key in
// the workflow's metadata.
const LifecycleTarget = "sidestep.dev/lifecycle"
