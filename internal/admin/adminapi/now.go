package adminapi

import "time"

// Now is where an event is, and why: one of several places if it was sent to several steps.
type Now struct {
	ID string `json:"id,omitempty"`
	// State is one of the values below, and Text says all in words.
	State string `json:"state"`
	Text  string `json:"text"`
	// Do is the command to type next.
	Do string `json:"do,omitempty"`
	// Entry tells the run from others with its id, if it was found in the store.
	Entry string `json:"entry,omitempty"`
	// Since when it is so. Next is when the next attempt is due, and Until when the timeout of the present one
	// ends.
	Since time.Time  `json:"since"`
	Next  *time.Time `json:"next,omitempty"`
	Until *time.Time `json:"until,omitempty"`
	// Wakes: Until is when a workflow's run goes on by itself, be that after a sleep, a pause or a timeout.
	Wakes bool `json:"wakes,omitempty"`
	// Because is why it waits or is a dead letter.
	Because string `json:"because,omitempty"`
	// Step is the name of the step that it is at or waits for, Flow and Subscription are its own as in Step.
	// They are "" where there is none.
	Step         string `json:"step,omitempty"`
	Flow         string `json:"flow,omitempty"`
	Subscription string `json:"subscription,omitempty"`
	// Tasks are the paths at which a workflow's run stands, or has failed.
	Tasks []string `json:"tasks,omitempty"`
	// Paused: it waits until somebody resumes the step.
	Paused bool `json:"paused,omitempty"`
	// Wait is the ID of the wait in a join that it is a part of.
	Wait string `json:"wait,omitempty"`
	// Late: that wait is for a late answer.
	Late bool `json:"late,omitempty"`
	// Letter is the id of the dead letter in the store, and LetterSource its source: a step may have given the
	// event other ones.
	Letter       string `json:"letter,omitempty"`
	LetterSource string `json:"letterSource,omitempty"`
	// Seen are the steps that have answered, in their order.
	Seen []string `json:"seenBy"`
	// LeftOut are the steps that it has gone on without, as an edit has removed them. RemovedStep stands for all whose
	// names are not known.
	LeftOut []string `json:"leftOut,omitempty"`
}

// Values of Now.State, beside Faulted.
const (
	Waiting   = "waiting"   // stored for a step that does not have it yet
	AtStep    = "under way" // a step has it
	Dead      = "dead"      // a dead letter
	Gone      = "dropped"   // or expired: it was deleted without having been delivered
	Cancelled = "cancelled"
	Done      = "done"
	NotKnown  = "not known" // any more
)
