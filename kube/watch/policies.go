package watch

import (
	"slices"
	"strings"

	eventingv1alpha1 "knative.dev/eventing/pkg/apis/eventing/v1alpha1"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// rule is the part of an EventPolicy that says who may send events.
type rule struct {
	// from lists the allowed token subjects. A subject that ends in * matches as a prefix.
	from []string
	// filtered is true if the policy also filters on the event.
	filtered bool
}

// setPolicy stores an EventPolicy's rule. It reports whether the rule changed, so that other updates do not rebuild the table.
func (w *Watcher) setPolicy(key string, object any) (news bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	old, known := w.rules[key]
	p, ok := object.(*eventingv1alpha1.EventPolicy)
	if !ok {
		delete(w.rules, key)
		return known
	}
	r := rule{from: p.Status.From, filtered: len(p.Spec.Filters) > 0}
	w.rules[key] = r
	return !known || r.filtered != old.filtered || !slices.Equal(r.from, old.from)
}

// permits reports whether the channel's EventPolicies allow every event from an OIDC subject. As at the ingress, the first policy that
// matches the subject decides. If a policy is not loaded yet, permits returns false, which leaves the check to the ingress.
func permits(rules map[string]rule, c *v1alpha1.SidestepChannel, subject string) bool {
	applied := make([]rule, 0, len(c.Status.Policies))
	for _, p := range c.Status.Policies {
		r, known := rules[Key(c.Namespace, p.Name)]
		if !known {
			return false
		}
		applied = append(applied, r)
	}
	for _, r := range applied {
		if slices.ContainsFunc(r.from, func(pattern string) bool { return covers(pattern, subject) }) {
			return !r.filtered
		}
	}
	return false
}

// covers reports whether a policy's subject pattern matches subject, using Knative's rules.
func covers(pattern, subject string) bool {
	if start, open := strings.CutSuffix(pattern, "*"); open && strings.HasPrefix(subject, start) {
		return true
	}
	return strings.EqualFold(pattern, subject)
}
