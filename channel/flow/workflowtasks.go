package flow

import (
	"errors"
	"net/url"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// ErrAbandoned is the error in the Hop of a call that its workflow cancelled.
var ErrAbandoned = errors.New("the run no longer waits for the call: a timeout has ended, or another branch has decided")

// TaskAttribute lists the paths of the workflow tasks at which a stored run is waiting, or at which a dead letter failed.
const TaskAttribute = "sidesteptask"

// maxTaskBytes limits the list of task names in a TaskAttribute. Once the list is this long, further names are left out.
const maxTaskBytes = 1 << 10

// AtTasks returns e with a TaskAttribute, or without that attribute if there are no tasks.
func AtTasks(e *event.Event, tasks ...string) *event.Event {
	if len(tasks) == 0 {
		return e.Drop(TaskAttribute)
	}
	value := url.PathEscape(tasks[0])
	for _, task := range tasks[1:] {
		if len(value) < maxTaskBytes {
			value += "," + url.PathEscape(task)
		}
	}
	return e.With(event.Attribute{Name: TaskAttribute, Value: value})
}

// TasksOf returns the tasks that AtTasks put on a stored run or a dead letter. Do not trust the result for any other event.
func TasksOf(e *event.Event) (tasks []string) {
	value := e.Get(TaskAttribute)
	if value == "" || len(value) > 2*maxTaskBytes || e.Type != StoredRunType && e.Get("knativeerrorcode") == "" {
		return nil
	}
	for escaped := range strings.SplitSeq(value, ",") {
		if task, err := url.PathUnescape(escaped); err == nil {
			tasks = append(tasks, strings.Clone(task))
		}
	}
	return tasks
}

// Trail lists the workflow tasks that have started, ordered by their first start.
type Trail []Begun

// Begun holds a task's path and the number of times that the task has started.
type Begun struct {
	Task  string
	Times int
}

// Add records that a task has started.
func (t *Trail) Add(task string) {
	for i := range *t {
		if (*t)[i].Task == task {
			(*t)[i].Times++
			return
		}
	}
	*t = append(*t, Begun{task, 1})
}

// All returns the tasks. t may be nil.
func (t *Trail) All() []Begun {
	if t == nil {
		return nil
	}
	return *t
}
