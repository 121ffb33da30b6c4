package serve

import (
	"cmp"
	"sync/atomic"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/replica"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

// perPodLimits is a watch.Applier that remembers which subscriptions limit concurrent calls per pod, so that notKept can check them.
type perPodLimits struct {
	watch.Applier
	replica   *replica.Replica
	byChannel atomic.Value // map[string][]*channel.Subscription
}

// Apply implements watch.Applier.
func (l *perPodLimits) Apply(t *channel.Table) (uint64, error) {
	asks := func(t *egress.Target) bool { return t != nil && (t.MaxInFlightPerPod > 0 || t.PerPodIgnored) }
	all := make(map[string][]*channel.Subscription)
	for _, c := range t.Channels {
		for _, s := range c.Subscriptions {
			limited := asks(s.Subscriber)
			if s.Workflow != nil {
				for _, to := range s.Workflow.Targets {
					limited = limited || asks(&to.Target)
				}
			}
			if limited {
				key := watch.Key(c.Namespace, c.Name)
				all[key] = append(all[key], s)
			}
		}
	}
	defer l.byChannel.Store(all)
	return l.Applier.Apply(t)
}

// notKept returns a warning for each step whose per-pod limit has no effect, keyed by channel.
func (l *perPodLimits) notKept() map[string][]string {
	all, _ := l.byChannel.Load().(map[string][]*channel.Subscription)
	warnings := make(map[string][]string)
	for key, subscriptions := range all {
		for _, s := range subscriptions {
			for _, to := range l.replica.Servers(s) {
				if to.Warning != "" {
					warnings[key] = append(warnings[key], cmp.Or(to.Target, s.StepName())+": "+to.Warning)
				}
			}
		}
	}
	return warnings
}
