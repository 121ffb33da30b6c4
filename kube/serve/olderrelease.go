package serve

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
)

// followOlderRelease polls sidestep-state until ctx ends. While an older release may run alongside, it disables the features of d
// that the older release lacks.
func (p *process) followOlderRelease(ctx context.Context, d *channel.Dispatcher) {
	tick := time.NewTicker(statePoll)
	defer tick.Stop()
	for {
		state := new(corev1.ConfigMap)
		if err := p.cache.Get(ctx, types.NamespacedName{Namespace: p.Namespace, Name: clusterbackends.StateName}, state); err == nil {
			is := clusterbackends.BesideOlderRelease(state, time.Now())
			p.earlySteps.Store(!is && clusterbackends.StepsBeginEarly(state))
			d.SetBesideOlderRelease(is)
			p.besideOlderRelease.Store(is) // set last, because this flag tells a rollback that the features are already off
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// headStart implements channel.Config.HeadStart. It reports whether steps may start while their event is still being stored.
func (p *process) headStart(string) bool {
	return p.earlySteps.Load() && !p.resources.now().Config.Dispatch.WaitForStore
}

// former returns "" if this process is ready to run alongside an older release, as in a rollback. Otherwise it returns why not.
func (p *process) former() string {
	if !p.besideOlderRelease.Load() {
		return "has yet to hear that an older release is to come"
	}
	if err := p.Store.TakesPlain(); err != nil {
		return err.Error()
	}
	return ""
}
