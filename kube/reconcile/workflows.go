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

// mayRunWorkflow returns an error if w.c belongs to a workflow and not all dispatchers support workflows yet. To an old dispatcher the
// channel would seem to have no subscriptions, so it would delete the events' payloads.
func (w *work) mayRunWorkflow() error {
	if w.c.Spec.Workflow == nil {
		return nil
	}
	switch f := w.Dispatchers.Await(w.key(), want{uid: w.c.UID, workflows: true}); {
	case f == nil:
		return errBehind // the dispatchers have not replied yet
	case f.former != "":
		return fmt.Errorf("%w: %s", errOlderRelease, f.former)
	}
	return nil
}

// Upgraded returns an error unless all dispatchers report support for webhooks and schedule.after.
func (r *Dispatchers) Upgraded(ctx context.Context) error {
	return r.allSupport(ctx, func(a *dispatcherstatus.Answer) bool { return a.Webhooks })
}

// TaskLabels returns an error unless all dispatchers accept labels on a workflow's tasks.
func (r *Dispatchers) TaskLabels(ctx context.Context) error {
	return r.allSupport(ctx, func(a *dispatcherstatus.Answer) bool { return a.TaskLabels })
}

func (r *Dispatchers) allSupport(ctx context.Context, supports func(*dispatcherstatus.Answer) bool) error {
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
		if !supports(a.answer) {
			return fmt.Errorf("dispatcher %s %w", a.replica, dispatcherstatus.ErrOlder)
		}
	}
	return nil
}

// Grants asks the dispatchers whether a workflow may use the named Secrets, because the controller cannot read them itself. The
// result maps each name to "" if access is granted, and otherwise to instructions for granting it. It is nil if no dispatcher
// knows.
func (r *Dispatchers) Grants(ctx context.Context, workflow types.NamespacedName, names []string) map[string]string {
	replicas, _ := r.replicas(ctx) // on error there are no replicas to ask, and the result is nil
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
