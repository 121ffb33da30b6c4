package meter

// These limits stop runaway computations. A step is one jq instruction or equivalent work, and takes at most 0.1 µs.
const (
	advanceSteps    = 100_000_000
	ExpressionSteps = 50_000_000
	expressionBytes = 128 << 20 // total allocation of one expression

	// These limits apply to a single jq function or operator, which cannot be interrupted.
	OperationSteps = 2_000_000
	OperationBytes = 64 << 20

	// BriefSteps is the CPU limit, in jq steps, for one schema validation or for one expression in a call's credentials.
	BriefSteps = 5_000_000
	// PatternBytes limits the memory for parsing a regular expression, and for one search.
	PatternBytes = 32 << 20
)
