package reconcile

import (
	"errors"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherpoll"
)

var errOlderRelease = errors.New("a workflow, source or sink waits for the upgrade to end")

// mayRunOwner returns an error if w.c belongs to a workflow, source or sink that not all dispatchers support yet. To an old dispatcher the
// channel would seem to have no subscriptions, so it would delete the events' payloads.
func (w *work) mayRunOwner() error {
	want := dispatcherpoll.Want{UID: w.c.UID, Workflows: w.c.Spec.Workflow != nil, Streams: w.c.Spec.Stream != nil}
	if !want.Workflows && !want.Streams {
		return nil
	}
	switch f := w.Dispatchers.Await(w.key(), want); {
	case f == nil:
		return errBehind // the dispatchers have not replied yet
	case f.Former != "":
		return fmt.Errorf("%w: %s", errOlderRelease, f.Former)
	}
	return nil
}

// sendsTo reports whether runs of a workflow may store events in a log. w may be nil.
func sendsTo(w *flow.Workflow, log string) bool {
	if w == nil {
		return false
	}
	for _, to := range w.Targets {
		if to.Channel == log {
			return true
		}
	}
	return w.Broker == log
}
