package sequence

import "time"

// HistoryAnnotation is the annotation that sets ChannelSpec.History on a Broker. Its value is YAML or JSON.
const HistoryAnnotation = "sidestep.dev/history"

// History configures the recording of a flow's runs. With the zero value, a workflow's runs are kept for a week, and the runs of other
// flows are not recorded.
type History struct {
	// Keep is how long a run stays in the history after it ends. A negative value turns recording off.
	Keep time.Duration
	// Data also records inputs, outputs and the details of errors.
	Data bool
	// Labels is a comma-separated list of the event attributes by which runs can be searched.
	Labels string
}
