package reconcile

import (
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// quoting is a fake backend that reports namespaces as over quota.
type quoting struct {
	backend.Backend
	quota int64
	over  []*backend.QuotaError
}

func (q *quoting) SetQuota(bytes int64)            { q.quota = bytes }
func (q *quoting) Exceeded() []*backend.QuotaError { return q.over }

func TestAUsedUpQuotaIsToldToItsNamespaceAlone(t *testing.T) {
	o := newOffice(t)
	q := new(quoting)
	o.servers.wrap = func(b backend.Backend) backend.Backend { q.Backend = b; return q }
	o.configure(map[string]string{"quotas": "log: 5Mi"})
	if err := o.lookIn(); err != nil {
		t.Fatal(err)
	}
	if q.quota != 5<<20 {
		t.Errorf("the quota is %d", q.quota)
	}
	told := func() (names []string) {
		o.checkQuotas(t.Context())
		for len(o.filled) > 0 {
			names = append(names, (<-o.filled).Object.Name)
		}
		return names
	}
	condition := func(namespace string) string {
		t.Helper()
		s, err := o.Settings(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		c := named("c")
		c.Namespace = namespace
		w := work{c: c, settings: &s}
		w.quota()
		if got := c.Conditions().GetCondition(v1alpha1.ConditionWithinQuota); got != nil {
			return string(got.Status) + " " + got.Reason
		}
		return ""
	}
	if names := told(); names != nil {
		t.Errorf("nobody has too much, and %v are told", names)
	}
	q.over = []*backend.QuotaError{{Namespace: "greedy"}}
	if names := told(); len(names) != 1 || names[0] != "greedy" {
		t.Errorf("told are %v", names)
	}
	if names := told(); names != nil {
		t.Errorf("nothing has changed, and %v are told", names)
	}
	if greedy, other := condition("greedy"), condition("other"); greedy != "False LogQuotaUsedUp" || other != "" {
		t.Errorf("conditions are %q and %q", greedy, other)
	}
	q.over = nil
	if names := told(); len(names) != 1 || condition("greedy") != "" {
		t.Errorf("there is room again: told are %v, the condition is %q", names, condition("greedy"))
	}
}
