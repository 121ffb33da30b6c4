package history

import (
	"strings"
	"time"
)

// Key identifies one run of one flow.
type Key struct {
	Namespace string `json:"namespace,omitempty"`
	// Flow is the flow's name, without the namespace.
	Flow string `json:"flow,omitempty"`
	// Run is unique within the flow, even among runs whose events have the same id.
	Run string `json:"run,omitempty"`
}

// Entry returns Sidestep's internal ID of the event that started this run. One event can start several runs of a flow, so Key.Run is
// usually "<entry>.<suffix>".
func (k Key) Entry() string {
	entry, _, _ := strings.Cut(k.Run, ".")
	return entry
}

// Scope returns the suffix of Key.Run, which is a ShortScope. It is "" for a Broker, where one event starts only one run.
func (k Key) Scope() string {
	_, scope, _ := strings.Cut(k.Run, ".")
	return scope
}

// ShortScope truncates a flow.Run.Scope, as it only has to tell apart the runs that one event has started.
func ShortScope(scope string) string { return scope[:min(len(scope), 10)] }

// Status is the state of a run.
type Status string

// The values of Status.
const (
	Unfinished Status = "unfinished"
	Completed  Status = "completed"
	// Faulted means that the run ended with an error and cannot be redriven.
	Faulted Status = "faulted"
	// Dead means that the run is a dead letter. A redrive makes it Unfinished again.
	Dead      Status = "dead"
	Cancelled Status = "cancelled"
	// Unknown means that the run is neither running nor waiting, but its end was not recorded. Any later entry overrides it.
	Unknown Status = "unknown"
)

// Statuses returns all statuses in ascending precedence. A run takes the highest status among its branches.
func Statuses() []Status { return []Status{Completed, Faulted, Unknown, Unfinished, Dead, Cancelled} }

// MaxLabels is how many labels a run may have.
const MaxLabels = 8

// CaughtLabel is set to "true" on runs that caught an error, so that the label index can find them. Users cannot set it, and it does not
// count towards MaxLabels.
const CaughtLabel = "sidestep.dev/caught"

// RoundAttribute and ItemAttribute are attributes of a dead letter. They name the loop iteration in which its run failed, and hold the start
// of that iteration's item.
const (
	RoundAttribute = "sidestepround"
	ItemAttribute  = "sidestepitem"
)

// OtherBranches is the Entry.Branch value that stands for all unfinished branches of the run.
const OtherBranches = "*"

// MaxData is the size in bytes at which Data.Body is truncated.
const MaxData = 16 << 10

// Entry records one stretch of a run's work, called an activation. It begins when the run is read from a log, and lasts until the run is
// stored again or ends. A Store saves entries as JSON, so a new field needs no migration.
type Entry struct {
	Key
	// Activation identifies the entry within its run. A second entry with the same value is ignored.
	Activation string `json:"stint,omitempty"`
	// Branch names a part of the run that ends independently, such as one of several Triggers. It is usually empty.
	Branch string `json:"branch,omitempty"`
	// Opens lists the branches that the run started in this entry. A branch is Unfinished until some entry reports its status.
	Opens []string `json:"opens,omitempty"`
	// Seq orders the entries of a branch: the highest Seq determines the status. Ended breaks ties.
	Seq int64 `json:"seq,omitempty"`

	// ID, Source and Type are copied from the sender's event.
	ID     string `json:"id,omitempty"`
	Source string `json:"source,omitempty"`
	Type   string `json:"type,omitempty"`
	// Caller is the secret key for fetching the run's stored response. Never show it to users. WorkflowID is $workflow.id. The run's first
	// entry sets Caller, WorkflowID and Type.
	Caller     string `json:"caller,omitempty"`
	WorkflowID string `json:"workflowId,omitempty"`
	// Kind is the kind of flow, such as "Workflow" or "Sequence".
	Kind string `json:"kind,omitempty"`
	// Definition is the digest of the flow definition that was executed. Version is the version name that its author gave it.
	Definition string `json:"definition,omitempty"`
	Version    string `json:"version,omitempty"`
	// Labels apply to the whole run, so later entries need not repeat them.
	Labels map[string]string `json:"labels,omitempty"`
	// Labelled is when a task last set one of Labels, or zero. If a label is set twice, the later value wins.
	Labelled time.Time `json:"labelled,omitzero"`
	// Keep is how long the run is kept after its end.
	Keep time.Duration `json:"keepNs,omitempty"`

	// Accepted is when the whole run began, if known. Began and Ended cover only the work that this entry records.
	Accepted time.Time `json:"accepted,omitzero"`
	Began    time.Time `json:"began,omitzero"`
	Ended    time.Time `json:"ended,omitzero"`
	// Steps are in the order in which the run observed them.
	Steps []Step `json:"steps,omitempty"`

	// Status is the branch's status at the end of this entry. Empty means unchanged.
	Status Status `json:"status,omitempty"`
	Error  *Error `json:"error,omitempty"`
	// Input is set in the run's first entry, and Output in its last.
	Input  *Data `json:"input,omitempty"`
	Output *Data `json:"output,omitempty"`
	// Files describes the files that a workflow run has at the end of this entry, or is nil. Never show it to users.
	Files *Files `json:"files,omitempty"`
}

// Files lists a workflow run's files in the payload store, so that they can be erased with the run.
type Files struct {
	// Own lists the files that no other run needs, each as "STORE OBJECT". It is empty until the run has ended.
	Own []string `json:"own,omitempty"`
	// Others is the number of the run's remaining files, such as shared ones. They are not erased with the run.
	Others int `json:"others,omitempty"`
	// LinkedUntil is when the last signed URL of any file expires.
	LinkedUntil time.Time `json:"linkedUntil,omitzero"`
}

// StepKind is the kind of occurrence that a Step records.
type StepKind string

// The values of StepKind.
const (
	Call        StepKind = "call"         // one attempt to call a service or a flow
	Emit        StepKind = "emit"         // one attempt to send an event
	Task        StepKind = "task"         // a task began; these steps trace the run's path
	Wait        StepKind = "wait"         // the run has begun to wait
	Answer      StepKind = "answer"       // a late answer arrived
	Heard       StepKind = "heard"        // an event that the run was listening for arrived
	Failed      StepKind = "failed"       // an expression failed in one of several racing branches; the others continue
	FailedRound StepKind = "failed-round" // the run has failed in this step's Round; Input is the start of the round's item
	Caught      StepKind = "caught"       // a catch clause handled the task's error, and did not retry
	Recovered   StepKind = "recovered"    // the run resumed after a crash, which may have interrupted the task's call
	Redriven    StepKind = "redriven"     // the run was resumed from its dead letter
	Reply       StepKind = "reply"        // one attempt to post the flow's answer to its reply destination
	DeadLetter  StepKind = "dead-letter"  // the run has become a dead letter: in the store, or at the sink in Target
	Dropped     StepKind = "dropped"      // the run was deleted, by a command or because dead letters are not stored
	Expired     StepKind = "expired"      // the run's dead letter was deleted for its age or for lack of space
	Cancel      StepKind = "cancel"       // an operator cancelled the run
)

// The values of Step.For.
const (
	ForTime   = "time"   // a wait task, a catch's retry delay, or delayed delivery
	ForAnswer = "answer" // a step's late answer, or another flow's answer
	ForEvent  = "event"
	ForParts  = "parts" // the missing parts of a join
	ForLimit  = "limit" // a per-key limit
)

// Step is one thing that happened in a run, such as a call, a wait or a caught error.
type Step struct {
	Kind StepKind `json:"kind"`
	// Task is the task's path in a workflow, or the step's name in any other flow.
	Task string        `json:"task,omitempty"`
	At   time.Time     `json:"at,omitzero"`
	Took time.Duration `json:"tookNs,omitempty"`
	// Round names the loop iteration of a call or answer, such as "pages[27]". Sent is the id of the event that it gave to another flow.
	Round string `json:"round,omitempty"`
	Sent  string `json:"sent,omitempty"`
	// Subscription is the name of the step's subscription; "" in a workflow.
	Subscription string `json:"subscription,omitempty"`
	// Times is how often the task started; 0 means once. If a loop starts the same tasks again and again, with no call or wait in between,
	// we record one Step per task and count the starts here.
	Times int `json:"times,omitempty"`
	// Method is the HTTP method of a workflow's call.
	Method string `json:"method,omitempty"`
	// Target is the call's destination, without credentials or query.
	Target string `json:"target,omitempty"`
	// Caller is set for a call to another flow. It is the secret key for fetching that flow's response. Never show it to users.
	Caller string `json:"caller,omitempty"`
	// Attempt counts from 1. Status is the HTTP status, or 0 if there was no response.
	Attempt int    `json:"attempt,omitempty"`
	Status  int    `json:"status,omitempty"`
	Error   *Error `json:"error,omitempty"`
	// Pod is the pod that got the call, if Sidestep chose it.
	Pod string `json:"pod,omitempty"`
	// Travel says how the event reached the step, such as "stored" if it was read from a log (see flow.Travel). It is "" in a workflow.
	// Reference is true if the step got a URL in place of the event's data. Bytes is then the data's size.
	Travel    string `json:"travel,omitempty"`
	Reference bool   `json:"reference,omitempty"`
	Bytes     int64  `json:"bytes,omitempty"`
	// ColdStart is the part of Took spent waiting for a pod to start.
	ColdStart time.Duration `json:"coldStartNs,omitempty"`
	// Queued is the part of Took that the call waited to be sent, because its target had too many calls in flight.
	Queued time.Duration `json:"queuedNs,omitempty"`
	// Pause is the delay until the next automatic retry, if there is one.
	Pause time.Duration `json:"pauseNs,omitempty"`
	// Again is true for a retry. Attempt alone may not show that, because a call that a busy server refuses is not counted.
	Again bool `json:"again,omitempty"`
	// Abandoned is set if the run cancelled the call, after a timeout or because another branch won.
	Abandoned bool `json:"abandoned,omitempty"`
	// For is what a Wait step, or a round's Call, goes on to wait for, such as ForTime. Until is when the wait ends by itself.
	For   string    `json:"for,omitempty"`
	Until time.Time `json:"until,omitzero"`
	// Input is a call's request. Output is what the run received: a response, a callback, or an event that it was listening for.
	Input  *Data `json:"input,omitempty"`
	Output *Data `json:"output,omitempty"`
}

// Error describes why a run or call failed. Type is a workflow error type, or a cause such as "timeout" or "answered-5xx".
type Error struct {
	Type   string `json:"type,omitempty"`
	Status int    `json:"status,omitempty"`
	Title  string `json:"title,omitempty"`
	Task   string `json:"task,omitempty"`
	// Detail may quote event data, so it is stored and shown under the same conditions as Data. A Summary never includes it.
	Detail string `json:"detail,omitempty"`
}

// Data is a message body with its secrets masked. It is recorded only for flows that opt in.
type Data struct {
	ContentType string `json:"contentType,omitempty"`
	// Attributes holds the CloudEvent attributes if the message is an event.
	Attributes map[string]string `json:"attributes,omitempty"`
	Body       []byte            `json:"body,omitempty"`
	// Cut is set if Body is truncated. Size is then the original length in bytes.
	Cut  bool  `json:"cut,omitempty"`
	Size int64 `json:"size,omitempty"`
}

// Definition is a flow's text, stored once for all its runs. The text is a workflow's JSON, or {"steps": [names]} for other flows.
type Definition struct {
	Namespace string `json:"namespace"`
	Flow      string `json:"flow"`
	Digest    string `json:"digest"`
	Text      string `json:"text"`
}

// DefinitionGrace is how long an unused Definition is kept after its last write. Writers must resend a definition well within
// this time for as long as their entries refer to it.
const DefinitionGrace = 24 * time.Hour

// Gap is a period for which entries are missing. Namespace, Flow and From identify it. Writing it again never shortens it.
type Gap struct {
	// Namespace and Flow are empty if the gap affects all namespaces or flows.
	Namespace string    `json:"namespace,omitempty"`
	Flow      string    `json:"flow,omitempty"`
	From      time.Time `json:"from"`
	Until     time.Time `json:"until"`
	// Entries is the number of missing entries, or 0 if unknown.
	Entries int64  `json:"entries,omitempty"`
	Reason  string `json:"reason,omitempty"`
}

// Batch is the data for one call to Store.Write.
type Batch struct {
	Entries     []Entry      `json:"entries,omitempty"`
	Definitions []Definition `json:"definitions,omitempty"`
	Gaps        []Gap        `json:"gaps,omitempty"`
}
