package reconcile

import (
	"context"
	"errors"
	"fmt"

	"k8s.io/apimachinery/pkg/types"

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

// Grants asks one dispatcher after the other about a workflow's Secrets, which the controller may not read. It returns by name
// what would grant each, or "", and nil if no dispatcher knows.
func (r *Dispatchers) Grants(ctx context.Context, workflow types.NamespacedName, names []string) map[string]string {
	replicas, _ := r.replicas(ctx) // none after an error
	for _, to := range replicas {
		a, err := r.caller.Call(ctx, to.address, &dispatcherstatus.Call{Channels: []string{workflow.String()}, Secrets: names})
		if err == nil && len(a.Secrets) > 0 {
			return a.Secrets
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
