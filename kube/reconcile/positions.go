package reconcile

import (
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/remover"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

// grace is how long a consumer group is kept after its subscription disappears from spec.subscribers. The subscription may
// reappear, because Knative's controller patches the whole list from a cache that can be stale (eventing#6636).
const grace = time.Minute

// states maps each remover.State to the corresponding PositionState.
var states = [...]v1alpha1.PositionState{
	remover.Pending: v1alpha1.Pending, remover.Active: v1alpha1.Active, remover.Draining: v1alpha1.Draining,
	remover.Held: v1alpha1.Held, remover.Moving: v1alpha1.Moving, remover.Leaving: v1alpha1.Leaving,
}

// advance lets the state machine of package remover update p.State, say from Active to Draining. It reports whether the state changed.
func advance(p *v1alpha1.Position, f remover.Facts, now time.Time) bool {
	was := p.State
	p.State = states[remover.State(slices.Index(states[:], was)).Next(f)]
	switch {
	case p.State == was:
		return false
	case p.State == v1alpha1.Active:
		p.Since = nil
	case was == v1alpha1.Active:
		p.Since = &metav1.Time{Time: now}
	}
	return true
}

// positions returns status.positions, the list of the channel's consumer groups, updated to match spec.subscribers. It reports
// whether the list changed. It does not create or delete groups in the backend.
func positions(c *v1alpha1.SidestepChannel, now time.Time) (next []v1alpha1.Position, changed bool) {
	next = slices.Clone(c.Status.Positions)
	consumers := c.Spec.Consumers()
	wanted := make(map[types.UID]bool, len(consumers))
	for i := range consumers {
		s := &consumers[i]
		if s.UID == "" || wanted[s.UID] {
			continue
		}
		wanted[s.UID] = true
		at := slices.IndexFunc(next, func(p v1alpha1.Position) bool { return p.Subscriber.UID == s.UID })
		if at < 0 {
			if watch.CheckSubscriber(c, s) == nil {
				next = append(next, v1alpha1.Position{Subscriber: *s.DeepCopy(), State: v1alpha1.Pending})
				changed = true
			}
			continue
		}
		p := &next[at]
		changed = advance(p, remover.Facts{Named: true}, now) || changed
		if p.State != v1alpha1.Leaving && p.Subscriber.Generation != s.Generation {
			p.Subscriber, p.Format = *s.DeepCopy(), ""
			changed = true
		}
	}
	for i := range next {
		if p := &next[i]; !wanted[p.Subscriber.UID] && p.Since == nil {
			changed = advance(p, remover.Facts{Left: true, Recent: true}, now) || changed
		}
	}
	return next, changed
}

// nextPoll returns the delay until the removed subscriptions in ps must be checked again, or 0 if there are none.
func nextPoll(ps []v1alpha1.Position, now time.Time) time.Duration {
	next := time.Duration(0)
	for i := range ps {
		p := &ps[i]
		d := drainPoll
		switch p.State {
		case v1alpha1.Pending, v1alpha1.Active:
			continue
		case v1alpha1.Held:
			d = max(d, p.Since.Add(grace).Sub(now))
		case v1alpha1.Draining, v1alpha1.Moving, v1alpha1.Leaving:
		}
		if next == 0 || d < next {
			next = d
		}
	}
	return next
}
