package reconcile

import (
	"context"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

const (
	// circlePoll is how often the dispatchers are polled for Triggers whose replies form a cycle. Polling is needed because only
	// dispatchers can detect a cycle, and they are not allowed to write a status.
	circlePoll = 10 * time.Second
	// circleNames is the maximum number of Triggers listed in a condition.
	circleNames = 32
)

// watchCircles polls the dispatchers for Trigger cycles until ctx ends.
func (r *Dispatchers) watchCircles(ctx context.Context) {
	for sleep.For(ctx, circlePoll) {
		r.pollCircles(ctx)
	}
}

// pollCircles enqueues the channel of each Broker in which a Trigger cycle has appeared, changed or ended. It does the same for
// channels with a limit that is not enforced. Only dispatchers can detect either problem.
func (r *Dispatchers) pollCircles(ctx context.Context) {
	replicas, err := r.replicas(ctx)
	if err != nil {
		r.Logger.Error("list dispatchers", "error", err)
		return
	}
	replies := r.ask(ctx, replicas, nil)
	r.replace(ctx, &r.circles, circlesIn(replies))
	r.replace(ctx, &r.notKept, listsIn(replies, func(a *dispatcherstatus.Answer) map[string][]string { return a.LimitsNotKept }))
}

// replace stores lists that are keyed by channel, and enqueues each channel whose list has changed.
func (r *Dispatchers) replace(ctx context.Context, lists *map[string][]string, is map[string][]string) {
	r.mu.Lock()
	was := *lists
	*lists = is
	r.mu.Unlock()
	changed := func(key string) {
		namespace, name, _ := strings.Cut(key, "/")
		r.enqueue(ctx, types.NamespacedName{Namespace: namespace, Name: name})
	}
	for key, list := range is {
		if !slices.Equal(list, was[key]) {
			changed(key)
		}
	}
	for key := range was {
		if is[key] == nil {
			changed(key)
		}
	}
}

// circlesIn merges the Trigger cycles that the dispatchers report, because each may see only some of the Triggers.
func circlesIn(replies []reply) map[string][]string {
	return listsIn(replies, func(a *dispatcherstatus.Answer) map[string][]string { return a.Circles })
}

func listsIn(replies []reply, of func(*dispatcherstatus.Answer) map[string][]string) map[string][]string {
	all := make(map[string][]string)
	for _, r := range replies {
		if r.err != nil {
			continue
		}
		for key, list := range of(r.answer) {
			merged := slices.Compact(slices.Sorted(slices.Values(slices.Concat(all[key], list))))
			all[key] = merged[:min(len(merged), circleNames)]
		}
	}
	return all
}

// circleOf returns the Triggers that form a cycle in a Broker. broker is the key of the Broker's channel.
func (r *Dispatchers) circleOf(broker string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.circles[broker]
}

// circle sets a warning condition on a Broker's channel if the replies of its Triggers form a cycle.
func (w *work) circle() {
	if w.c.Spec.Broker == nil {
		return
	}
	triggers := w.Dispatchers.circleOf(w.log())
	if len(triggers) == 0 {
		_ = w.c.Conditions().ClearCondition(v1alpha1.ConditionCircleFree) // cannot fail, as Ready does not depend on it
		return
	}
	w.c.Conditions().MarkFalse(v1alpha1.ConditionCircleFree, dispatcherstatus.CircleReason, "%s", dispatcherstatus.CircleMessage(triggers))
}

// limitsKept sets a warning condition on a channel if a step's per-pod limit has no effect.
func (w *work) limitsKept() {
	if w.Dispatchers == nil {
		return
	}
	w.Dispatchers.mu.Lock()
	warnings := w.Dispatchers.notKept[w.log()]
	w.Dispatchers.mu.Unlock()
	if len(warnings) == 0 {
		_ = w.c.Conditions().ClearCondition(v1alpha1.ConditionLimitsKept) // cannot fail, as Ready does not depend on it
		return
	}
	w.c.Conditions().MarkFalse(v1alpha1.ConditionLimitsKept, "PodsNotChosen", "%s", strings.Join(warnings, ". "))
}
