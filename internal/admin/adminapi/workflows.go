package adminapi

import (
	"context"
	"net/http"
	"slices"
	"time"
)

// WorkflowsPath lists workflows and their tasks, one Workflow per line. Choice.NamesOnly skips counting the stored runs.
const WorkflowsPath = "/api/v1/workflows"

// Workflow describes a step that runs a workflow, and lists the tasks of its current definition.
type Workflow struct {
	// Channel and Subscription identify the step, as in Step.
	Channel      string `json:"channel"`
	Subscription string `json:"subscription"`
	// Tasks are in the order in which they are written, each before its inner tasks.
	Tasks []Task `json:"tasks"`
	// Activity holds one process's recent counts, keyed by Task.Path and omitting idle tasks. Seconds is the length of the window.
	Seconds  float64                 `json:"seconds"`
	Activity map[string]TaskActivity `json:"activity,omitempty"`
	// Stored counts the runs in storage by the task they are at (Task.Path). Runs of an older definition may be at tasks that no longer
	// exist. Partly means that counting stopped early, at MostCounted runs or because the store did not respond.
	Stored map[string]StoredAtTask `json:"stored,omitempty"`
	Partly bool                    `json:"partly,omitempty"`
}

// MostCounted limits the stored runs that are read for one Workflow.
const MostCounted = 10_000

// Task describes the structure of a workflow task. It omits arguments, expressions and credentials.
type Task struct {
	// Path identifies the task by its name and the names of its enclosing tasks, such as "deliver/ship" or "deliver/catch/refund".
	Path string `json:"path"`
	Name string `json:"name"`
	// Parent is the Path of the enclosing task. List is the parent's field that contains this task, such as "catch.do".
	Parent string `json:"parent,omitempty"`
	List   string `json:"list"`
	// Kind is the task's type, such as "call". Calls is the protocol or function that a call task uses.
	Kind  string `json:"kind"`
	Calls string `json:"calls,omitempty"`
	// Conditional is set if the task has an "if". Competes is set if the first successful branch ends the task. Retries is set if
	// the task has a catch that retries.
	Conditional bool `json:"conditional,omitempty"`
	Competes    bool `json:"competes,omitempty"`
	Retries     bool `json:"retries,omitempty"`
	// Parallel is how many iterations of a loop run concurrently. Zero means sequential.
	Parallel int `json:"parallel,omitempty"`
	// Then is the task's "then" directive. Cases lists the branches of a switch or catch; a Default case has no condition.
	Then  string `json:"then,omitempty"`
	Cases []struct {
		Name    string `json:"name"`
		Then    string `json:"then"`
		Default bool   `json:"default,omitempty"`
	} `json:"cases,omitempty"`
}

// Begun records how many times the task with a given path has started.
type Begun struct {
	Task  string `json:"task"`
	Times int    `json:"times"`
}

// TaskActivity holds one workflow task's counters. Failed counts failed calls, while Faults counts runs that failed at the task. Took is
// the sum of the calls' durations, and UnderWay counts runs with a call in flight.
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

// StoredAtTask counts the runs that wait at a workflow task, and the runs that failed there and became dead letters.
type StoredAtTask struct {
	Waiting     int64 `json:"waiting,omitempty"`
	DeadLetters int64 `json:"deadLetters,omitempty"`
}

// AddActivity merges reports from several processes. It adds the task counters in others to the matching workflows in the first list.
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
