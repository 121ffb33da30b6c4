package sequence

import "time"

// HistoryAnnotation is the annotation that sets ChannelSpec.History on a Broker. Its value is YAML or JSON.
const HistoryAnnotation = "sidestep.dev/history"

// History configures the recording of a flow's runs. The zero value keeps a workflow's runs for a week, and no other runs.
type History struct {
	// Keep is how long a run stays in the history after it ends. A negative value turns recording off.
	Keep time.Duration
	// Data also records inputs, outputs and the details of errors.
	Data bool
	// Labels is a comma-separated list of the event attributes by which runs can be searched.
	Labels string
}
