package flow

import (
	"errors"
	"net/url"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// ErrAbandoned is the error in the Hop of a call that its workflow has cut off.
var ErrAbandoned = errors.New("the run no longer waits for the call: a timeout has ended, or another branch has decided")

// TaskAttribute has the paths of the tasks at which a workflow's stored run stands, or at which its dead letter has failed.
const TaskAttribute = "sidesteptask"

// mostTaskBytes is the length from which a TaskAttribute gets no more tasks.
const mostTaskBytes = 1 << 10

// AtTasks returns e with a TaskAttribute, or without that attribute if there are no tasks.
func AtTasks(e *event.Event, tasks ...string) *event.Event {
	if len(tasks) == 0 {
		return e.Drop(TaskAttribute)
	}
	value := url.PathEscape(tasks[0])
	for _, task := range tasks[1:] {
		if len(value) < mostTaskBytes {
			value += "," + url.PathEscape(task)
		}
	}
	return e.With(event.Attribute{Name: TaskAttribute, Value: value})
}

// TasksOf undoes AtTasks. The attribute of an event that has not run yet is its sender's, and says nothing.
func TasksOf(e *event.Event) (tasks []string) {
	value := e.Get(TaskAttribute)
	if value == "" || len(value) > 2*mostTaskBytes || e.Type != StoredRunType && e.Get("knativeerrorcode") == "" {
		return nil
	}
	for escaped := range strings.SplitSeq(value, ",") {
		if task, err := url.PathUnescape(escaped); err == nil {
			tasks = append(tasks, strings.Clone(task))
		}
	}
	return tasks
}

// Trail has tasks of a workflow that have begun, in the order of their first times.
type Trail []Begun

// Begun is the path of a task, and how often that has begun.
type Begun struct {
	Task  string
	Times int
}

// Add notes that a task begins.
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
