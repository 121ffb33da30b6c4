package adminapi

import (
	"context"
	"net/http"
	"slices"
	"time"
)

// WorkflowsPath is the route of workflows and their tasks: one Workflow a line. With NamesOnly no stored run is counted.
const WorkflowsPath = "/api/v1/workflows"

// Workflow is a step that is a workflow, with the tasks of its present definition.
type Workflow struct {
	// Channel and Subscription identify the step, as in Step.
	Channel      string `json:"channel"`
	Subscription string `json:"subscription"`
	// Tasks are in the order in which they are written, each before its inner tasks.
	Tasks []Task `json:"tasks"`
	// Activity is that of one process over the last Seconds, by Task.Path. Quiet tasks are left out.
	Seconds  float64                 `json:"seconds"`
	Activity map[string]TaskActivity `json:"activity,omitempty"`
	// Stored counts the runs in the store, by Task.Path; runs of older definitions may be at other paths. Partly: there
	// are more than MostCounted runs, or the store has not answered.
	Stored map[string]StoredAtTask `json:"stored,omitempty"`
	Partly bool                    `json:"partly,omitempty"`
}

// MostCounted limits the stored runs that are read for one Workflow.
const MostCounted = 10_000

// Task is the shape of a workflow's task. It has none of the task's arguments, expressions or logins.
type Task struct {
	// Path tells it from all others: its Name behind the names of its outer tasks, as in "deliver/ship", and in a catch
	// "deliver/catch/refund".
	Path string `json:"path"`
	Name string `json:"name"`
	// Parent is the Path of the task around it, and List the field of that task that has it, such as "catch.do".
	Parent string `json:"parent,omitempty"`
	List   string `json:"list"`
	// Kind is the field that names the task's type. Calls is the callee of a call: a protocol, or a function.
	Kind  string `json:"kind"`
	Calls string `json:"calls,omitempty"`
	// Conditional: it has an "if". Competes: its first branch that succeeds ends it. Retries: its catch does.
	Conditional bool `json:"conditional,omitempty"`
	Competes    bool `json:"competes,omitempty"`
	Retries     bool `json:"retries,omitempty"`
	// Parallel is how many rounds of a loop run at once; 0: one after the other.
	Parallel int `json:"parallel,omitempty"`
	// Then is its directive, and Cases are the ways of a switch or a catch. A Default case has no condition.
	Then  string `json:"then,omitempty"`
	Cases []struct {
		Name    string `json:"name"`
		Then    string `json:"then"`
		Default bool   `json:"default,omitempty"`
	} `json:"cases,omitempty"`
}

// Begun is the Path of a task, and how often that has begun.
type Begun struct {
	Task  string `json:"task"`
	Times int    `json:"times"`
}

// TaskActivity counts how often a task has Begun, and its Calls, of which Failed did. Took is the time of all calls.
// Faults are the runs that have failed at it. UnderWay runs have a call of it under way now.
type TaskActivity struct {
	Begun    int64         `json:"begun,omitempty"`
	Calls    int64         `json:"calls,omitempty"`
	Failed   int64         `json:"failed,omitempty"`
	Took     time.Duration `json:"tookNs,omitempty"`
	Faults   int64         `json:"faults,omitempty"`
	UnderWay int64         `json:"underWay,omitempty"`
}

// Plus returns the sum of a and b.
func (a TaskActivity) Plus(b TaskActivity) TaskActivity {
	return TaskActivity{a.Begun + b.Begun, a.Calls + b.Calls, a.Failed + b.Failed, a.Took + b.Took, a.Faults + b.Faults, a.UnderWay + b.UnderWay}
}

// StoredAtTask counts the runs that wait at a task, and its dead letters.
type StoredAtTask struct {
	Waiting     int64 `json:"waiting,omitempty"`
	DeadLetters int64 `json:"deadLetters,omitempty"`
}

// AddActivity adds the activity of other processes to the tasks of workflows.
func AddActivity(all, others []Workflow) {
	for _, more := range others {
		at := slices.IndexFunc(all, func(w Workflow) bool { return w.Subscription == more.Subscription })
		if at < 0 {
			continue
		}
		w := &all[at]
		if w.Seconds = max(w.Seconds, more.Seconds); w.Activity == nil {
			w.Activity = make(map[string]TaskActivity)
		}
		for task, a := range more.Activity {
			w.Activity[task] = w.Activity[task].Plus(a)
		}
	}
}

// WorkflowsHandler serves WorkflowsPath. A nil guard admits every caller.
func WorkflowsHandler(of func(context.Context, Choice) ([]Workflow, error), guard Guard) http.Handler {
	h := &handler{guard: guard}
	return h.read(func(w http.ResponseWriter, r *http.Request, c Choice) error {
		all, err := of(r.Context(), c)
		if err == nil {
			lines(w, all)
		}
		return err
	}, namesOnly)
}

// Workflows lists the chosen steps that are workflows.
func (c *Client) Workflows(ctx context.Context, choice Choice) ([]Workflow, error) {
	return list[Workflow](ctx, c, http.MethodGet, WorkflowsPath, choice.Query())
}
