package reconcile

import (
	"context"
	"errors"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

var errOlderRelease = errors.New("a workflow waits for the upgrade to end")

// mayRunWorkflow fails for the new channel of a workflow while a dispatcher runs that knows none. It would mistake its events
// for events of a channel without subscriptions, and delete their payloads.
func (w *work) mayRunWorkflow() error {
	if w.c.Spec.Workflow == nil {
		return nil
	}
	switch f := w.Dispatchers.Await(w.key(), want{uid: w.c.UID, workflows: true}); {
	case f == nil:
		return errBehind // they are being asked
	case f.former != "":
		return fmt.Errorf("%w: %s", errOlderRelease, f.former)
	}
	return nil
}

// Upgraded fails unless all dispatchers say that they know webhooks and schedule.after.
func (r *Dispatchers) Upgraded(ctx context.Context) error {
	replicas, err := r.replicas(ctx)
	if err != nil {
		return fmt.Errorf("list dispatchers: %w", err)
	}
	if len(replicas) == 0 {
		return errors.New("no dispatcher runs")
	}
	for _, a := range r.ask(ctx, replicas, nil) {
		if a.err != nil {
			return fmt.Errorf("dispatcher %s does not answer", a.replica)
		}
		if !a.answer.Webhooks {
			return fmt.Errorf("dispatcher %s %w", a.replica, dispatcherstatus.ErrOlder)
		}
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
