package dispatcherpoll

import (
	"context"
	"errors"
	"fmt"

	"k8s.io/apimachinery/pkg/types"

	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

// Upgraded returns an error unless all dispatchers report support for webhooks and schedule.after.
func (r *Dispatchers) Upgraded(ctx context.Context) error {
	return r.allSupport(ctx, func(a *dispatcherstatus.Answer) bool { return a.Webhooks })
}

// TaskLabels returns an error unless all dispatchers accept labels on a workflow's tasks.
func (r *Dispatchers) TaskLabels(ctx context.Context) error {
	return r.allSupport(ctx, func(a *dispatcherstatus.Answer) bool { return a.TaskLabels })
}

func (r *Dispatchers) allSupport(ctx context.Context, supports func(*dispatcherstatus.Answer) bool) error {
	replicas, err := r.Replicas(ctx)
	if err != nil {
		return fmt.Errorf("list dispatchers: %w", err)
	}
	if len(replicas) == 0 {
		return errors.New("no dispatcher runs")
	}
	for _, a := range r.Ask(ctx, replicas, nil) {
		if a.Err != nil {
			return fmt.Errorf("dispatcher %s does not answer", a.Replica)
		}
		if !supports(a.Answer) {
			return fmt.Errorf("dispatcher %s %w", a.Replica, dispatcherstatus.ErrOlder)
		}
	}
	return nil
}

// Grants asks the dispatchers whether a workflow may use the named Secrets, because the controller cannot read them itself. The
// result maps each name to "" if access is granted, and otherwise to instructions for granting it. It is nil if no dispatcher
// knows.
func (r *Dispatchers) Grants(ctx context.Context, workflow types.NamespacedName, names []string) map[string]string {
	replicas, _ := r.Replicas(ctx) // on error there are no replicas to ask, and the result is nil
	for _, to := range replicas {
		a, err := r.caller.Call(ctx, to.address, &dispatcherstatus.Call{Channels: []string{workflow.String()}, Secrets: names})
		if err == nil && len(a.Secrets) > 0 {
			return a.Secrets
		}
	}
	return nil
}
