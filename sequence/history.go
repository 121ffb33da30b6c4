package sequence

import "time"

// HistoryAnnotation is ChannelSpec.History for a Broker, in YAML or JSON.
const HistoryAnnotation = "sidestep.dev/history"

// History says what is remembered of a flow's runs. The zero value is the default: a week for a workflow, and else nothing.
type History struct {
	// Keep is how long a run is remembered after its end; negative: not at all.
	Keep time.Duration
	// Data: inputs, outputs and the details of errors are remembered, too.
	Data bool
	// Labels names the attributes by which runs can be found, with commas between them.
	Labels string
}
