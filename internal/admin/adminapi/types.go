package adminapi

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel/letters/listed"
)

// The routes.
const (
	FlowsPath       = "/api/v1/flows"
	DeadLettersPath = "/api/v1/dead-letters"
	RedrivePath     = "/api/v1/dead-letters/redrive"
	DropPath        = "/api/v1/dead-letters/drop"
	PausePath       = "/api/v1/pause"
	ResumePath      = "/api/v1/resume"
	ObjectsPath     = "/api/v1/objects" // of a process that files feed; on a cluster the API server has them
)

// Step is a subscription of a channel: where its events go, and its backlog. A channel without
// subscriptions has one Step without a Subscription.
type Step struct {
	// Flow is the Sequence or Parallel that the step is part of, "namespace/name", and Kind
	// which of them; both are "" for a channel of one's own.
	Flow string `json:"flow,omitempty"`
	Kind string `json:"kind,omitempty"`
	// Channel and Subscription are "namespace/name".
	Channel      string `json:"channel"`
	Subscription string `json:"subscription,omitempty"`
	// Name is the step's display name: the name that its author gave it, or else its address in
	// short. Filter is which events a Trigger wants, "" for all.
	Name   string `json:"name,omitempty"`
	Filter string `json:"filter,omitempty"`
	// PartName is the step's name in a joined event, if that is another one.
	PartName string `json:"partName,omitempty"`
	// CallsFlow is the flow, "namespace/name", that takes the place of a Destination.
	CallsFlow string `json:"callsFlow,omitempty"`
	// Workflow: the step is a workflow, which takes the place of a Destination. WorkflowsPath has its tasks.
	Workflow bool `json:"workflow,omitempty"`
	// Destination is the address that is called, "" if events go straight to Reply. Reply and
	// DeadLetterSink are addresses, or "namespace/name" of a channel; "": there is none. Possible
	// secrets in an address are hidden.
	Destination    string `json:"destination,omitempty"`
	Reply          string `json:"reply,omitempty"`
	DeadLetterSink string `json:"deadLetterSink,omitempty"`
	// URL is where events for the channel are posted; "": it takes none from outside, like a Trigger's channel.
	URL string `json:"url,omitempty"`
	// History: the runs of its flow are recorded.
	History bool `json:"history,omitempty"`
	// PerKey: the channel keeps the order of the events of each key.
	PerKey bool `json:"perKey,omitempty"`

	// Lag is how many events have yet to be settled, Waiting ones included; Oldest is when the
	// oldest of them was stored, nil if there is none.
	Lag    int64      `json:"lag"`
	Oldest *time.Time `json:"oldest,omitempty"`
	// Waiting are set aside until their next attempt.
	Waiting int64 `json:"waiting"`
	// Later are to be delivered later, as they say themselves. They are no part of Lag.
	Later int64 `json:"later,omitempty"`
	// Unanswered runs wait for a late answer of the step, and Unjoined ones in the join that it hosts. They are no part of
	// Lag. Only the process that leads the join tells of them.
	Unanswered int64 `json:"unanswered,omitempty"`
	Unjoined   int64 `json:"unjoined,omitempty"`
	// Limited runs wait for a limit by key, and are counted in the same way.
	Limited int64 `json:"limited,omitempty"`
	// UnansweredFormer: the step gives no late answers, and has the Unanswered waits from before an edit.
	UnansweredFormer bool `json:"unansweredFormer,omitempty"`
	// InFlight are in the hands of the process that was asked.
	InFlight int `json:"inFlight"`
	// Attempts are under way at the step, made by the process that was asked. They began at AttemptSince and later,
	// and AttemptUntil is when the first of them that gets no answer ends; nil: there is none.
	Attempts     int64      `json:"attempts,omitempty"`
	AttemptSince *time.Time `json:"attemptSince,omitempty"`
	AttemptUntil *time.Time `json:"attemptUntil,omitempty"`
	// Passed events of Lag are at later steps already, and Arrived ones are at this step that are in the Lag of an
	// earlier one, as far as the process that was asked has them.
	Passed  int64 `json:"passed,omitempty"`
	Arrived int64 `json:"arrived,omitempty"`
	// DeadLetters are kept for want of a sink.
	DeadLetters int64 `json:"deadLetters"`
	// Paused: events are kept, and none is delivered.
	Paused bool `json:"paused"`
	// Limit is the step's limit on events, or nil if it has none.
	Limit *Limit `json:"limit,omitempty"`
	// Shadow is the address that gets the same events, for comparison; "": there is none.
	Shadow string `json:"shadow,omitempty"`
	// Next is the subscription whose step a pod may hand answers to that has both; "": there is none.
	Next string `json:"next,omitempty"`
	// RoundTrip is how long the network takes to the step and back at least; 0: that is not known.
	RoundTrip time.Duration `json:"roundTripNs,omitempty"`
	// Removed: the channel was removed, and drains.
	Removed bool `json:"removed,omitempty"`
	// Edited is when the process that was asked last saw the steps of the flow change, and EditedBefore the time
	// before that. Zero: it has not.
	Edited       time.Time `json:"edited,omitzero"`
	EditedBefore time.Time `json:"editedBefore,omitzero"`
	// Circle names the Triggers that answer each other in a circle just now, if this is one of them.
	Circle string `json:"circle,omitempty"`
	// Full is why the channel has no room for new events: a disk or a quota.
	Full string `json:"full,omitempty"`
	// Problem is why nothing can be received just now, or why Lag is not known.
	Problem string `json:"problem,omitempty"`
}

// Here returns how many events are at the step or wait for it, whichever step's log has them.
func (s *Step) Here() int64 { return max(s.Attempts, s.Lag-s.Passed+s.Arrived) }

// Limit is how many events a step gets, with all other steps of its Service.
type Limit struct {
	// InFlight is how many at a time, and Rate how many a second; 0: any number.
	InFlight int     `json:"inFlight,omitempty"`
	Rate     float64 `json:"rate,omitempty"`
	// By is the attribute for each of whose values they hold.
	By string `json:"by,omitempty"`
}

// DeadLetter is a kept dead letter as the engine lists it, with words for people and, on request, its event.
type DeadLetter struct {
	listed.DeadLetter
	// Cause is the kind of its failure: see Causes. Why says it in words, as Hop.Why does.
	Cause string `json:"cause"`
	Why   string `json:"why,omitempty"`
	// Step is the Name of the step that it failed at, "" if that is gone.
	Step string `json:"step,omitempty"`
	// Task is the Path of the workflow's task that it failed at.
	Task string `json:"task,omitempty"`
	// Answered: the step has run, and its answer could not be delivered.
	Answered bool `json:"answered,omitempty"`
	// InJoin: the join of its Parallel was told of the failure, and takes the answer of a redrive only while it still waits.
	InJoin bool `json:"inJoin,omitempty"`
	// Cursor is the letter's position: Choice.After lists the letters behind it.
	Cursor string `json:"cursor,omitempty"`

	// The fields below are set on request: all attributes of the event, its content type, how many
	// bytes its data has, and the first MaxDataBytes of them, or Choice.DataBytes.
	Attributes  map[string]string `json:"attributes,omitempty"`
	ContentType string            `json:"contentType,omitempty"`
	Bytes       int64             `json:"bytes,omitempty"`
	Data        []byte            `json:"data,omitempty"`
	// DataError is why the data could not be read.
	DataError string `json:"dataError,omitempty"`
	// State is set if Data is a workflow's stored run.
	State *RunState `json:"state,omitempty"`
}

// RunState is the data of a dead run as its author knows it: the JSON of the failing task's Input, and of $context.
type RunState struct {
	Input   string `json:"input"`
	Context string `json:"context"`
	// Cut: one of them is not whole. Error is why neither can be shown.
	Cut   bool   `json:"cut,omitempty"`
	Error string `json:"error,omitempty"`
}

// MaxDataBytes is the most data that is shown of each of several events, and MaxWholeData the most
// of one alone.
const (
	MaxDataBytes = 64 << 10
	MaxWholeData = 8 << 20
)

// Causes returns the values of DeadLetter.Cause, and of the label reason of the metric that counts
// dead letters: few enough to be asked for by name.
func Causes() []string {
	return []string{
		"refused", "timeout", "answered-4xx", "answered-5xx", "too-large", "payload-lost", "step-removed", "not-joined",
		"other-key", "internal-error", "ends-process", "other",
	}
}

// Progress of a redrive, or of dropping.
type Progress struct {
	// Of so many kept dead letters Looked have been looked at, and Done of them were sent again
	// or dropped.
	Of     int64 `json:"of"`
	Looked int64 `json:"looked"`
	Done   int64 `json:"done"`
	// Failed were chosen and stay as they were; Why is the reason of the first one.
	Failed int64  `json:"failed,omitempty"`
	Why    string `json:"why,omitempty"`
	// OrderLost: events of PerKey channels were sent again. They come after later ones of their key.
	OrderLost bool `json:"orderLost,omitempty"`
	// Over is set in the last line. Error says why it ended early, and names the remedy. Ending:
	// because the process is being stopped; another one can go on.
	Over   bool   `json:"over,omitempty"`
	Error  string `json:"error,omitempty"`
	Ending bool   `json:"ending,omitempty"`
}

// Error is the body of an answer with a status other than 200.
type Error struct {
	Status int    `json:"-"`
	Text   string `json:"error"`
	// Runs have the id of which one was to be cancelled: the first MostRunsOfError.
	Runs []Run `json:"runs,omitempty"`
}

// MostRunsOfError limits Error.Runs.
const MostRunsOfError = 20

func (e *Error) Error() string { return e.Text }
