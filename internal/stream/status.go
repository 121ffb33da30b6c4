package stream

import "fmt"

// Reason says in one word why a source or sink does not work. It appears in conditions and as the label of a metric.
type Reason string

// The reasons that concern the user's servers.
const (
	Connecting       Reason = "Connecting"       // the first attempt has not ended yet
	Unreachable      Reason = "Unreachable"      // also any error that is no Problem
	ServerNotAllowed Reason = "ServerNotAllowed" // by the operator's list
	SecretUnusable   Reason = "SecretUnusable"   // missing, not granted, or with wrong keys
	LoginFailed      Reason = "LoginFailed"      // SASL or TLS
	NotAuthorized    Reason = "NotAuthorized"    // the login lacks a right, or the data is Sidestep's own
	TopicNotFound    Reason = "TopicNotFound"    // or the stream
	StreamFull       Reason = "StreamFull"       // a sink's stream or account is at a limit
	GroupInUse       Reason = "GroupInUse"       // another program reads as this group
	TopicReplaced    Reason = "TopicReplaced"    // another topic ID, or an offset beyond the end
	Undecodable      Reason = "Undecodable"      // a batch has stopped its partition
	Unsupported      Reason = "Unsupported"      // by this build, the backend or the server
)

// The reasons that concern a source's flow.
const (
	FlowNotReady Reason = "FlowNotReady" // the flow is missing, refuses the source, or cannot store
	FlowFull     Reason = "FlowFull"     // maxBacklog or a quota; the source still counts as ready
	Loop         Reason = "Loop"         // the flow writes to what the source reads
)

// Problem is an error with a Reason. Users read its message, so it says what to do and contains no secret.
type Problem struct {
	Reason  Reason `json:"reason,omitempty"`
	Message string `json:"message,omitempty"`
}

func (p *Problem) Error() string { return p.Message }

// Problemf returns a *Problem.
func Problemf(reason Reason, format string, args ...any) error {
	return &Problem{reason, fmt.Sprintf(format, args...)}
}

// Status is what one dispatcher knows of a source that it reads, or of a sink.
type Status struct {
	// Problem is zero while all is well.
	Problem Problem `json:"problem,omitzero"`
	// Lag is how far a source's group is behind, as the server's own tools count it. It is nil if unknown, and for a sink.
	Lag *int64 `json:"lag,omitempty"`
	// These count records since the dispatcher started: stored in the flow or written by the sink, made dead letters by the source,
	// deleted by the server before they were read, and stored without some of their headers.
	Records        int64 `json:"records,omitempty"`
	Invalid        int64 `json:"invalid,omitempty"`
	Expired        int64 `json:"expired,omitempty"`
	HeadersOmitted int64 `json:"headersOmitted,omitempty"`
	// Warning names something that works but is probably not intended.
	Warning string `json:"warning,omitempty"`
}

// Ready reports whether the source or sink works. A source that waits for its flow to catch up does.
func (s *Status) Ready() bool { return s.Problem.Reason == "" || s.Problem.Reason == FlowFull }
