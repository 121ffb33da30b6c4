package workflow

import "time"

// Limits of a definition and of a run.
const (
	// MaxDefinition bounds a definition as JSON, in bytes.
	MaxDefinition = 256 << 10
	// MaxData bounds all data that a run holds at one time, and so each input and answer, in bytes.
	MaxData = 4 << 20
	// MaxCalls is how many effects of a run may be under way at once.
	MaxCalls = 64
	// MaxLife is how long a run may last.
	MaxLife = 366 * 24 * time.Hour

	maxDefinedTasks = 256
	maxExpression   = 16 << 10 // bytes
	maxTasks        = 100_000  // that a run begins between two waits
	maxBranches     = 1024     // that wait at once
	maxDepth        = 128      // of arrays and objects within each other
	maxDigits       = 128      // of a number
)

// Limits of computing, which are for runaways. A step is one instruction of jq, or as much other work: 0.1 µs at most.
const (
	advanceSteps    = 100_000_000
	expressionSteps = 50_000_000
	expressionBytes = 128 << 20 // that it allocates

	// These are for one function or operator of jq, which cannot give way.
	operationSteps = 2_000_000
	operationBytes = 64 << 20

	// briefSteps are for the check of a schema, and for an expression in a login.
	briefSteps = 5_000_000
	// patternBytes are for parsing a regular expression, and for one search.
	patternBytes = 32 << 20
)
