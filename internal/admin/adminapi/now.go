package adminapi

import "time"

// Now describes an event's current position and why it is there. An event sent to several steps has several positions.
type Now struct {
	ID string `json:"id,omitempty"`
	// State is one of the constants below, such as Waiting. Text is a readable description.
	State string `json:"state"`
	Text  string `json:"text"`
	// Do is the suggested next command for the operator.
	Do string `json:"do,omitempty"`
	// Entry is the run's internal ID, which tells apart runs with the same event id. It is set if the run was found in the store.
	Entry string `json:"entry,omitempty"`
	// Since is when the event entered this state. Next is when the next attempt is due. Until is when the current attempt times out.
	Since time.Time  `json:"since"`
	Next  *time.Time `json:"next,omitempty"`
	Until *time.Time `json:"until,omitempty"`
	// Wakes is set if a workflow run will resume by itself at Until, after a sleep, a retry delay or a timeout.
	Wakes bool `json:"wakes,omitempty"`
	// Because is the reason why the event is waiting or became a dead letter.
	Because string `json:"because,omitempty"`
	// Answer, Inner and Scope are as in Run.
	Answer string `json:"answer,omitempty"`
	Inner  bool   `json:"inner,omitempty"`
	Scope  string `json:"scope,omitempty"`
	// Name is what to call an inner run in place of its ID. Covered is set if the outer run's redrive is to be offered, and not its own.
	Name    string `json:"name,omitempty"`
	Covered bool   `json:"covered,omitempty"`
	// Step, Flow and Subscription identify the step that the event is at or waiting for. They are empty if there is no such step.
	Step         string `json:"step,omitempty"`
	Flow         string `json:"flow,omitempty"`
	Subscription string `json:"subscription,omitempty"`
	// Tasks lists the paths of the tasks where a workflow run currently is, or where it failed.
	Tasks []string `json:"tasks,omitempty"`
	// Paused is set if the event is waiting for an operator to resume the step.
	Paused bool `json:"paused,omitempty"`
	// Wait is the Wait.ID if the event is waiting in a join.
	Wait string `json:"wait,omitempty"`
	// Late is set if the step responded with 202, and the event is waiting for the step to post its real answer.
	Late bool `json:"late,omitempty"`
	// Letter and LetterSource are the id and source of the stored dead letter. A step may have changed them from the original.
	Letter       string `json:"letter,omitempty"`
	LetterSource string `json:"letterSource,omitempty"`
	// StepRemoved is set if the step that failed is no longer in the flow. A redrive must then set Choice.SkipRemoved.
	StepRemoved bool `json:"stepRemoved,omitempty"`
	// Caught describes the first few errors that the run's catch clauses handled. It is set only for runs in history.
	Caught []string `json:"caught,omitempty"`
	// Seen lists, in order, the steps that have handled the event successfully. A step that has since been removed is listed even if it
	// returned an error.
	Seen []string `json:"seenBy"`
	// LeftOut lists the removed steps that the event skipped. Steps whose names are no longer known share a single entry, RemovedStep.
	LeftOut []string `json:"leftOut,omitempty"`
}

// Values of Now.State; Faulted is one too. Users see Done as "completed" and NotKnown as "unknown", the words that run history uses.
const (
	Waiting   = "waiting"   // stored, and not yet sent to its step
	AtStep    = "under way" // a step is processing the event
	Dead      = "dead"      // a dead letter
	Gone      = "dropped"   // dropped or expired without being delivered
	Cancelled = "cancelled"
	Done      = "done"
	NotKnown  = "not known" // the event's position is no longer known
)
