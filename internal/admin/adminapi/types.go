package adminapi

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel/letters/listed"
	"github.com/sidestep-dev/sidestep/internal/stream"
)

// The routes.
const (
	FlowsPath       = "/api/v1/flows"
	DeadLettersPath = "/api/v1/dead-letters"
	RedrivePath     = "/api/v1/dead-letters/redrive"
	DropPath        = "/api/v1/dead-letters/drop"
	PausePath       = "/api/v1/pause"
	ResumePath      = "/api/v1/resume"
	ObjectsPath     = "/api/v1/objects" // served only in standalone mode; on a cluster, query the API server
)

// Step describes one subscription: where its events go, and its backlog. A channel with no subscriptions is listed as one Step whose
// Subscription is empty.
type Step struct {
	// Flow is the "namespace/name" of the step's flow, and Kind is its kind, such as Sequence. Both are empty for a standalone channel.
	// A source or sink has only a Kind.
	Flow string `json:"flow,omitempty"`
	Kind string `json:"kind,omitempty"`
	// Channel and Subscription are "namespace/name".
	Channel      string `json:"channel"`
	Subscription string `json:"subscription,omitempty"`
	// Name is the step's display name: the name that its author gave it, or else its shortened address. Filter describes a
	// Trigger's filter, and is empty if the Trigger accepts all events.
	Name   string `json:"name,omitempty"`
	Filter string `json:"filter,omitempty"`
	// PartName is the label of this step's answer when a join combines several answers into one event. It defaults to Name.
	PartName string `json:"partName,omitempty"`
	// CallsFlow is the "namespace/name" of a flow that the step calls instead of a Destination.
	CallsFlow string `json:"callsFlow,omitempty"`
	// Workflow is set if the step runs a workflow instead of calling a Destination. WorkflowsPath lists its tasks.
	Workflow bool `json:"workflow,omitempty"`
	// Destination is the address to call; if empty, events go straight to Reply. Reply and DeadLetterSink each hold an address, a
	// channel's "namespace/name", or nothing. Likely secrets in addresses are masked.
	Destination    string `json:"destination,omitempty"`
	Reply          string `json:"reply,omitempty"`
	DeadLetterSink string `json:"deadLetterSink,omitempty"`
	// URL is where senders post events. It is empty if the channel accepts no outside events, as with a Trigger's channel.
	URL string `json:"url,omitempty"`
	// Backend is the ID of the backend that stores the channel. MovesTo is the target of a move that is not complete yet.
	Backend string `json:"backend,omitempty"`
	MovesTo string `json:"movesTo,omitempty"`
	// History is set if the flow's runs are recorded.
	History bool `json:"history,omitempty"`
	// PerKey is set if the channel delivers the events of each key in order.
	PerKey bool `json:"perKey,omitempty"`

	// Lag counts the unacked events, including the events in Waiting. Oldest is when the oldest was stored, or nil if there are none.
	Lag    int64      `json:"lag"`
	Oldest *time.Time `json:"oldest,omitempty"`
	// Waiting counts the events that were moved to a separate log to wait for their next attempt.
	Waiting int64 `json:"waiting"`
	// Later counts the events that request delayed delivery. They are not included in Lag.
	Later int64 `json:"later,omitempty"`
	// Unanswered counts the runs that wait for the step's asynchronous answer. Unjoined counts those that wait for other branches or
	// events. Lag includes neither. Both kinds wait in a join, so only the process that is that join's leader reports them.
	Unanswered int64 `json:"unanswered,omitempty"`
	Unjoined   int64 `json:"unjoined,omitempty"`
	// Limited counts the runs held back by a per-key rate or concurrency limit. They are not included in Lag, and only the leader process
	// reports them.
	Limited int64 `json:"limited,omitempty"`
	// UnansweredFormer is set if the step was changed from asynchronous to synchronous, and runs from before the change still await their
	// answers.
	UnansweredFormer bool `json:"unansweredFormer,omitempty"`
	// InFlight counts the events that the queried process is working on.
	InFlight int `json:"inFlight"`
	// Attempts counts the calls to the step that the responding process has in flight. AttemptSince is when the oldest began, and
	// AttemptUntil is the next timeout. Either is nil if there is none.
	Attempts     int64      `json:"attempts,omitempty"`
	AttemptSince *time.Time `json:"attemptSince,omitempty"`
	AttemptUntil *time.Time `json:"attemptUntil,omitempty"`
	// Passed and Arrived show where events really are. An event that goes straight from step A to step B stays unacked in A's log, so it
	// still counts in A's Lag. It then also counts in A's Passed and in B's Arrived. Both cover only the responding process.
	Passed  int64 `json:"passed,omitempty"`
	Arrived int64 `json:"arrived,omitempty"`
	// DeadLetters counts the dead letters that are stored because the step has no dead letter sink.
	DeadLetters int64 `json:"deadLetters"`
	// DeadOfRemoved is the part of DeadLetters that did not fail at this step, but at a step that has since been removed.
	DeadOfRemoved int64 `json:"deadOfRemoved,omitempty"`
	// Paused is set while events are stored but not delivered.
	Paused bool `json:"paused"`
	// Limit is the step's limit on events, or nil if it has none.
	Limit *Limit `json:"limit,omitempty"`
	// Servers lists the pods behind the step, or behind each target of its workflow.
	Servers []Servers `json:"servers,omitempty"`
	// Shadow is the address, if any, that receives a copy of the events for comparison.
	Shadow string `json:"shadow,omitempty"`
	// Next names the subscription of the following step, if the two steps are candidates for sharing a pod. It is empty if events could not
	// pass directly between them even in one pod.
	Next string `json:"next,omitempty"`
	// Apart explains why the step cannot share a pod with other steps. It is empty if the dispatcher knows of no obstacle.
	Apart string `json:"apart,omitempty"`
	// StandIn is a warning for the user. "sidestep colocate" can copy several steps into one Knative Service. If this step has such a copy
	// but the copy is not being used, StandIn gives the reason and the fix.
	StandIn string `json:"standIn,omitempty"`
	// Proxies estimates how many proxies, of Knative Serving or a mesh, a call to the step passes through.
	Proxies int `json:"proxies,omitempty"`
	// RoundTrip is the minimum network round-trip time to the step, or 0 if unknown.
	RoundTrip time.Duration `json:"roundTripNs,omitempty"`
	// Removed is set if the channel was deleted and is draining.
	Removed bool `json:"removed,omitempty"`
	// Edited and EditedBefore are the last two times that the queried process saw the flow's steps change. Zero means never.
	Edited       time.Time `json:"edited,omitzero"`
	EditedBefore time.Time `json:"editedBefore,omitzero"`
	// Circle names the Triggers whose replies currently form a loop, if this step is one of them.
	Circle string `json:"circle,omitempty"`
	// Full is the reason why the channel cannot store new events: a full disk or an exceeded quota.
	Full string `json:"full,omitempty"`
	// Stream is the status of a source or sink. Only the dispatcher that reads a source reports it.
	Stream *stream.Status `json:"stream,omitempty"`
	// NotReady says why the step's channel cannot work, and what to do. It is set only on a cluster.
	NotReady string `json:"notReady,omitempty"`
	// EditRefused says why the newest edit of the flow, the files or the settings is not in effect. It may have several lines.
	EditRefused string `json:"editRefused,omitempty"`
	// Problem is why nothing can be received just now, or why Lag is not known.
	Problem string `json:"problem,omitempty"`
}

// Here counts the events that this step is working on or that wait for it, even if they are stored in an earlier step's log.
func (s *Step) Here() int64 { return max(s.Attempts, s.Lag-s.Passed+s.Arrived) }

// Limit caps the load on a step. All steps of the same Service share the limit.
type Limit struct {
	// InFlight is the maximum number of concurrent events, and Rate the maximum per second. Zero means unlimited.
	InFlight int     `json:"inFlight,omitempty"`
	Rate     float64 `json:"rate,omitempty"`
	// PerPod is the maximum number of concurrent events at each pod.
	PerPod int `json:"perPod,omitempty"`
	// By names an event attribute. InFlight and Rate apply separately to each of its values.
	By string `json:"by,omitempty"`
}

// DeadLetter is a stored dead letter as the engine lists it, plus readable descriptions and, on request, its event.
type DeadLetter struct {
	listed.DeadLetter
	// Cause is the category of the failure, one of Causes. Why is a readable reason, like Hop.Why.
	Cause string `json:"cause"`
	Why   string `json:"why,omitempty"`
	// Step is the display name of the step that failed. It is empty if the step no longer exists.
	Step string `json:"step,omitempty"`
	// Task is the path of the workflow task that failed.
	Task string `json:"task,omitempty"`
	// Answered is set if the step succeeded but its answer could not be delivered.
	Answered bool `json:"answered,omitempty"`
	// InJoin is set if the step failed in a Parallel's branch, and the Parallel's join was told of the failure. The join may have finished
	// since. A redrive would then run the step, but the join would not accept its answer.
	InJoin bool `json:"inJoin,omitempty"`
	// Cursor is the position in the list. Pass it as Choice.After to get the following dead letters.
	Cursor string `json:"cursor,omitempty"`

	// The fields below are set only on request. Bytes is the full size of the data. Data is truncated to Choice.DataBytes, which
	// defaults to MaxDataBytes.
	Attributes  map[string]string `json:"attributes,omitempty"`
	ContentType string            `json:"contentType,omitempty"`
	Bytes       int64             `json:"bytes,omitempty"`
	Data        []byte            `json:"data,omitempty"`
	// DataError is why the data could not be read.
	DataError string `json:"dataError,omitempty"`
	// State is set if the dead letter is a failed workflow run. Data then holds the run's saved state.
	State *RunState `json:"state,omitempty"`
}

// RunState is the state of a failed workflow run: the failing task's input and $context, both as JSON.
type RunState struct {
	Input   string `json:"input"`
	Context string `json:"context"`
	// Cut is set if Input or Context is truncated. Error is the reason why neither can be shown.
	Cut   bool   `json:"cut,omitempty"`
	Error string `json:"error,omitempty"`
}

// MaxDataBytes caps the data returned per event in a list. MaxWholeData is the cap when a single event is requested.
const (
	MaxDataBytes = 64 << 10
	MaxWholeData = 8 << 20
)

// Causes returns the values of DeadLetter.Cause: a few fixed categories that users can filter by. The dead letter metric uses them for its
// "reason" label.
func Causes() []string {
	return []string{
		"refused", "timeout", "answered-4xx", "answered-5xx", "too-large", "payload-lost", "step-removed", "not-joined",
		"other-key", "internal-error", "ends-process", "other",
	}
}

// Progress reports how far a redrive, drop or replay has got.
type Progress struct {
	// The field Of is the total number of stored dead letters. Looked counts the dead letters examined so far, and Done counts the dead
	// letters that were resent or dropped.
	Of     int64 `json:"of"`
	Looked int64 `json:"looked"`
	Done   int64 `json:"done"`
	// Failed counts the selected events that could not be processed and remain unchanged. Why is the first error.
	Failed int64  `json:"failed,omitempty"`
	Why    string `json:"why,omitempty"`
	// OrderLost warns that events were resent on a channel that is ordered by key. They now arrive after newer events with the same key.
	OrderLost bool `json:"orderLost,omitempty"`
	// Resume is the value for Replay.Resume that continues an unfinished replay.
	Resume string `json:"resume,omitempty"`
	// Over marks the final progress update. Error says why the action stopped early, and what to do. Ending is set if it stopped
	// because the process is shutting down; another process can then continue.
	Over   bool   `json:"over,omitempty"`
	Error  string `json:"error,omitempty"`
	Ending bool   `json:"ending,omitempty"`
}

// Error is the body of an answer with a status other than 200.
type Error struct {
	Status int    `json:"-"`
	Text   string `json:"error"`
	// Runs lists the candidates, up to MostRunsOfError, when a cancel request matches several runs.
	Runs []Run `json:"runs,omitempty"`
}

// MostRunsOfError limits Error.Runs.
const MostRunsOfError = 20

func (e *Error) Error() string { return e.Text }
