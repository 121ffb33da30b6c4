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

// grace is how long the position of a subscription stays that has left spec.subscribers. It may come back:
// Knative's subscription controller patches the whole list, from a cache (eventing#6636).
const grace = time.Minute

// states maps the states of package lifecycle to a Position's.
var states = [...]v1alpha1.PositionState{
	remover.Pending: v1alpha1.Pending, remover.Active: v1alpha1.Active, remover.Draining: v1alpha1.Draining,
	remover.Held: v1alpha1.Held, remover.Moving: v1alpha1.Moving, remover.Leaving: v1alpha1.Leaving,
}

// advance brings p to the state that follows from the facts, and reports whether that is another one.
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

// positions brings the list of a channel's positions in line with spec.subscribers, and reports
// whether anything in it changed. It makes and deletes no group.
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

// nextLook returns how soon a channel must be reconciled again for positions that their
// subscriptions have left.
func nextLook(ps []v1alpha1.Position, now time.Time) time.Duration {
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
