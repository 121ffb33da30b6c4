package engine

import (
	"context"
	"fmt"
	"reflect"
	"sync"

	"github.com/sidestep-dev/sidestep/channel/flow"
)

// errEdited cancels a queued request when its step is edited. It wraps context.Canceled, so that observers count no failure.
var errEdited = fmt.Errorf("not sent, as its step was edited: %w", context.Canceled)

// queuedRequests has the contexts under which requests wait for their step's limit. Such a request has not begun, so an edit of the step
// cancels it, and its task starts again with the new table.
type queuedRequests struct {
	byRunner sync.Map // *runner --> *requestQueue
}

type requestQueue struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
}

// of returns a context that ends with r.queue, or at the next edit of r's step.
func (q *queuedRequests) of(r *runner) context.Context {
	known, found := q.byRunner.Load(r)
	if !found {
		made := new(requestQueue)
		made.ctx, made.cancel = context.WithCancelCause(r.queue)
		if known, found = q.byRunner.LoadOrStore(r, made); found {
			made.cancel(nil)
		}
	}
	return known.(*requestQueue).ctx
}

// follow cancels the queued requests of edited steps, and forgets stopped runners. Call it once v is the current table.
func (q *queuedRequests) follow(former, v *flow.View) {
	for key, queue := range q.byRunner.Range {
		if r := key.(*runner); r.queue.Err() != nil || isEdited(former.Step(r.uid), v.Step(r.uid)) {
			q.byRunner.Delete(r)
			queue.(*requestQueue).cancel(errEdited)
		}
	}
}

// isEdited reports whether a step's settings or its flow's steps differ between two tables that both have the step.
func isEdited(was, now *flow.Step) bool {
	return was != nil && now != nil && was != now && (was.Steps() != now.Steps() || !reflect.DeepEqual(was.Subscription, now.Subscription))
}

// withNewTable makes the task try again at once. It takes the current table after any wait. An event with failed attempts may go to a side
// log, so that a pause does not lose their count.
func (t *task) withNewTable() Outcome { return waitFor(action{stays: t.at.Tried.None()}) }
