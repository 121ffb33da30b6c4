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
	// Run tells the run from all others of the flow, also from those with the same sender's id.
	Run string `json:"run,omitempty"`
}

// Entry returns the entry of the accepted event that the run follows from. Run is that entry, and mostly a dot and more: one
// event may enter a flow several times.
func (k Key) Entry() string {
	entry, _, _ := strings.Cut(k.Run, ".")
	return entry
}

// Status is how a run stands.
type Status string

// The values of Status.
const (
	Unfinished Status = "unfinished"
	Completed  Status = "completed"
	// Faulted: it has ended with an error, and nothing is left to redrive.
	Faulted Status = "faulted"
	// Dead: it is a dead letter. A redrive makes it Unfinished, and it ends again.
	Dead      Status = "dead"
	Cancelled Status = "cancelled"
	// Unknown: the run no longer works or waits, and its end was not recorded. Any later entry corrects that.
	Unknown Status = "unknown"
)

// Statuses returns the values of Status. A run has the last of them that one of its branches has.
func Statuses() []Status { return []Status{Completed, Faulted, Unknown, Unfinished, Dead, Cancelled} }

// MaxLabels is how many labels a run may have.
const MaxLabels = 8

// OtherBranches is the Branch of an entry that speaks for all branches of its run that have not ended.
const OtherBranches = "*"

// MaxData is the size in bytes at which the Body of Data is cut.
const MaxData = 16 << 10

// Entry is one stint of a run: what it did between being read from a log and being stored again, or ending.
// A Store keeps it as JSON, so a new field needs no migration.
type Entry struct {
	Key
	// Activation tells the entry from the run's others. An entry whose Stint the run already has is ignored.
	Activation string `json:"stint,omitempty"`
	// Branch names a part of the run that ends by itself, such as one Trigger of several; "" for most.
	Branch string `json:"branch,omitempty"`
	// Opens names branches that the run has from now on. Each is Unfinished until an entry says otherwise.
	Opens []string `json:"opens,omitempty"`
	// Seq says which Status of a branch counts: that with the highest. Ended decides between those with the same Seq.
	Seq int64 `json:"seq,omitempty"`

	// ID, Source and Type are those of the sender's event.
	ID     string `json:"id,omitempty"`
	Source string `json:"source,omitempty"`
	Type   string `json:"type,omitempty"`
	// Caller names the answer that is kept for the sender, and is not to be shown. WorkflowID is $workflow.id. Like Type, they
	// are in the run's first stint.
	Caller     string `json:"caller,omitempty"`
	WorkflowID string `json:"workflowId,omitempty"`
	// Kind is the flow's, such as "Workflow" or "Sequence".
	Kind string `json:"kind,omitempty"`
	// Definition is the Digest of the Definition that the stint has followed, and Version is what its author calls it.
	Definition string `json:"definition,omitempty"`
	Version    string `json:"version,omitempty"`
	// Labels need to be in only one entry of the run.
	Labels map[string]string `json:"labels,omitempty"`
	// Keep is how long the run is kept after its end.
	Keep time.Duration `json:"keepNs,omitempty"`

	// Accepted is when the run began, if the stint knows. Began and Ended are the stint's own times.
	Accepted time.Time `json:"accepted,omitzero"`
	Began    time.Time `json:"began,omitzero"`
	Ended    time.Time `json:"ended,omitzero"`
	// Steps are in the order in which the run has learnt of them.
	Steps []Step `json:"steps,omitempty"`

	// Status is how the branch stands after the stint. "": the entry does not change that.
	Status Status `json:"status,omitempty"`
	Error  *Error `json:"error,omitempty"`
	// Input is the run's, in its first stint, and Output in its last.
	Input  *Data `json:"input,omitempty"`
	Output *Data `json:"output,omitempty"`
	// Files are those of a workflow's run at the end of the stint; nil if it has none. They are not to be shown.
	Files *Files `json:"files,omitempty"`
}

// Files says what a workflow's run has in the payload store, so that it can be erased with the run.
type Files struct {
	// Own are the files that nothing else needs, each as its store, a space and its object. Only a run's last stint lists any.
	Own []string `json:"own,omitempty"`
	// Others counts the files that Own does not list.
	Others int `json:"others,omitempty"`
	// LinkedUntil is when the last signed URL of any file expires.
	LinkedUntil time.Time `json:"linkedUntil,omitzero"`
}

// StepKind is what a Step tells of.
type StepKind string

// The values of StepKind.
const (
	Call       StepKind = "call"        // one attempt to call a service or a flow
	Emit       StepKind = "emit"        // one attempt to send an event
	Task       StepKind = "task"        // a task has begun; these give the way that the run took
	Wait       StepKind = "wait"        // the run has begun to wait
	Answer     StepKind = "answer"      // a late answer has come
	Heard      StepKind = "heard"       // an event has come that the run listened for
	Failed     StepKind = "failed"      // an expression has failed in a competing branch, and the other branches go on
	Recovered  StepKind = "recovered"   // the run has gone on after a crash, which may have cut off a call of the task
	Redriven   StepKind = "redriven"    // the dead run was taken up again
	Reply      StepKind = "reply"       // one attempt to post the flow's answer to its reply
	DeadLetter StepKind = "dead-letter" // the run has become a dead letter: in the store, or at the sink in Target
	Dropped    StepKind = "dropped"     // it was deleted, by a command or because no dead letters are kept
	Expired    StepKind = "expired"     // its dead letter was deleted for its age, or for lack of room
	Cancel     StepKind = "cancel"      // an operator has cancelled it
)

// The values of Step.For.
const (
	ForTime   = "time"   // a wait task, the pause of a catch, or an event that is to be delivered later
	ForAnswer = "answer" // a late answer, or that of another flow
	ForEvent  = "event"
	ForParts  = "parts" // of a join
	ForLimit  = "limit" // a limit by key
)

// Step is one thing that happened in a stint.
type Step struct {
	Kind StepKind `json:"kind"`
	// Task is the path of a workflow's task, or the name of another flow's step.
	Task string        `json:"task,omitempty"`
	At   time.Time     `json:"at,omitzero"`
	Took time.Duration `json:"tookNs,omitempty"`
	// Subscription is the name of the step's subscription; "" in a workflow.
	Subscription string `json:"subscription,omitempty"`
	// Times is how often a Task has begun since the last step of another kind; 0 stands for once.
	Times int `json:"times,omitempty"`
	// Method is that of a workflow's HTTP call.
	Method string `json:"method,omitempty"`
	// Target is what was called, without credentials or query.
	Target string `json:"target,omitempty"`
	// Caller names the answer that the flow in Target keeps for this call, and is not to be shown.
	Caller string `json:"caller,omitempty"`
	// Attempt counts from 1. Status is the HTTP status; 0: there was no answer.
	Attempt int    `json:"attempt,omitempty"`
	Status  int    `json:"status,omitempty"`
	Error   *Error `json:"error,omitempty"`
	// Pause is the time until the next attempt, if Sidestep makes one by itself.
	Pause time.Duration `json:"pauseNs,omitempty"`
	// Again: the attempt was not the first, although Attempt may be 1: see Run.NumberAttempts.
	Again bool `json:"again,omitempty"`
	// Abandoned: the run has cut the call off, for a timeout or because another branch has won.
	Abandoned bool `json:"abandoned,omitempty"`
	// For is what a Wait is for, and Until is when it ends by itself.
	For   string    `json:"for,omitempty"`
	Until time.Time `json:"until,omitzero"`
	// Input is what a call got. Output is what it gave, or the late answer, or the heard event.
	Input  *Data `json:"input,omitempty"`
	Output *Data `json:"output,omitempty"`
}

// Error is why a run or a call has failed. Type is that of a workflow's error, or else a cause such as "timeout" or "answered-5xx".
type Error struct {
	Type   string `json:"type,omitempty"`
	Status int    `json:"status,omitempty"`
	Title  string `json:"title,omitempty"`
	Task   string `json:"task,omitempty"`
	// Detail may quote data, so it is kept and shown only where Data is. A Summary never has it.
	Detail string `json:"detail,omitempty"`
}

// Data is a body with its secrets masked. Only flows that ask for it have any.
type Data struct {
	ContentType string `json:"contentType,omitempty"`
	// Attributes are an event's.
	Attributes map[string]string `json:"attributes,omitempty"`
	Body       []byte            `json:"body,omitempty"`
	// Cut: Body is only the beginning of Size bytes.
	Cut  bool  `json:"cut,omitempty"`
	Size int64 `json:"size,omitempty"`
}

// Definition is the text of a flow: a workflow as JSON, and else {"steps": [names]}. It is stored once, however many runs follow it.
type Definition struct {
	Namespace string `json:"namespace"`
	Flow      string `json:"flow"`
	Digest    string `json:"digest"`
	Text      string `json:"text"`
}

// DefinitionGrace is how long a Definition is kept after it was last written, even if no run follows it. A writer
// sends it again well within that time, for as long as it writes entries that name it.
const DefinitionGrace = 24 * time.Hour

// Gap is a time of which entries are missing. Writing one with the same Namespace, Flow and From again can only widen it.
type Gap struct {
	// Namespace and Flow are "" if all are concerned.
	Namespace string    `json:"namespace,omitempty"`
	Flow      string    `json:"flow,omitempty"`
	From      time.Time `json:"from"`
	Until     time.Time `json:"until"`
	// Entries is how many are missing; 0: that is not known.
	Entries int64  `json:"entries,omitempty"`
	Reason  string `json:"reason,omitempty"`
}

// Batch is what is written at once.
type Batch struct {
	Entries     []Entry      `json:"entries,omitempty"`
	Definitions []Definition `json:"definitions,omitempty"`
	Gaps        []Gap        `json:"gaps,omitempty"`
}
