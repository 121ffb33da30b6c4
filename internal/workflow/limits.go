package workflow

import "time"

// Limits of a definition and of a run.
const (
	// MaxDefinition bounds a definition as JSON, in bytes.
	MaxDefinition = 256 << 10
	// MaxData is the maximum size in bytes of all data that a run holds at once, and therefore of each input and response.
	MaxData = 4 << 20
	// MaxCalls is the maximum number of requests and outgoing events that a run may have in flight.
	MaxCalls = 64
	// MaxLife is how long a run may last.
	MaxLife = 366 * 24 * time.Hour

	maxDefinedTasks = 256
	maxExpression   = 16 << 10 // bytes
	maxTasks        = 100_000  // tasks that a run may start between two waits
	maxBranches     = 1024     // branches that may wait at the same time
	maxDepth        = 128      // nesting depth of arrays and objects
	maxDigits       = 128      // digits in a number
)

// These limits stop runaway computations. A step is one jq instruction or equivalent work, and takes at most 0.1 µs.
const (
	advanceSteps    = 100_000_000
	expressionSteps = 50_000_000
	expressionBytes = 128 << 20 // total allocation of one expression

	// These limits apply to a single jq function or operator, which cannot be interrupted.
	operationSteps = 2_000_000
	operationBytes = 64 << 20

	// briefSteps is the CPU limit, in jq steps, for one schema validation or for one expression in a call's credentials.
	briefSteps = 5_000_000
	// patternBytes limits the memory for parsing a regular expression, and for one search.
	patternBytes = 32 << 20
)
