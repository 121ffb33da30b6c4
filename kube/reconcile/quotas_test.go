package reconcile

import (
	"testing"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/internal/installation"
)

func TestAUsedUpQuotaIsAConditionInItsNamespaceAlone(t *testing.T) {
	s := &Settings{State: new(clusterbackends.State), Spent: map[string]installation.Spent{"greedy": {Log: true}}}
	for namespace, usedUp := range map[string]bool{"greedy": true, "other": false} {
		w := work{c: named("c"), settings: s}
		w.c.Namespace = namespace
		w.quota()
		if is := w.c.Conditions().GetCondition(v1alpha1.ConditionWithinQuota); (is != nil) != usedUp || usedUp && (!is.IsFalse() || is.Reason != "LogQuotaUsedUp") {
			t.Errorf("%s: the condition is %+v", namespace, is)
		}
	}
}
