package dispatcherpoll

import (
	"context"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

const (
	// warningPoll is how often the dispatchers are polled for problems that only they can detect. Polling is needed because dispatchers
	// have no permission to write a channel's status.
	warningPoll = 10 * time.Second
	// warningItems is the maximum number of Triggers or steps listed in a condition.
	warningItems = 32
)

// watchWarnings polls the dispatchers until ctx ends.
func (r *Dispatchers) watchWarnings(ctx context.Context) {
	for sleep.For(ctx, warningPoll) {
		r.pollWarnings(ctx)
	}
}

// pollWarnings enqueues each channel for which a warning has appeared, changed or ended.
func (r *Dispatchers) pollWarnings(ctx context.Context) {
	replicas, err := r.Replicas(ctx)
	if err != nil {
		r.Logger.Error("list dispatchers", "error", err)
		return
	}
	replies := r.Ask(ctx, replicas, nil)
	r.replace(ctx, &r.circles, circlesIn(replies))
	r.replace(ctx, &r.notKept, listsIn(replies, func(a *dispatcherstatus.Answer) map[string][]string { return a.LimitsNotKept }))
}

// replace overwrites *lists with the latest warnings, which are keyed by channel. It requeues each channel whose warnings changed.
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

func listsIn(replies []Reply, of func(*dispatcherstatus.Answer) map[string][]string) map[string][]string {
	all := make(map[string][]string)
	for _, r := range replies {
		if r.Err != nil {
			continue
		}
		for key, list := range of(r.Answer) {
			merged := slices.Compact(slices.Sorted(slices.Values(slices.Concat(all[key], list))))
			all[key] = merged[:min(len(merged), warningItems)]
		}
	}
	return all
}
