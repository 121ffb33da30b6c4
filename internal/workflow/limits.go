package workflow

import "time"

// Limits of a definition and of a run.
const (
	// MaxDefinition bounds a definition as JSON, in bytes.
	MaxDefinition = 256 << 10
	// MaxCalls is the maximum number of requests and outgoing events that a run may have in flight.
	MaxCalls = 64
	// MaxWaits is how many late answers a run may wait for at once, and also how many events.
	MaxWaits = 2 * MaxCalls
	// MaxLife is how long a run may last.
	MaxLife = 366 * 24 * time.Hour

	maxDefinedTasks = 256
	maxTasks        = 100_000 // tasks that a run may start between two waits
	maxBranches     = 1024    // branches that may wait at the same time
)
