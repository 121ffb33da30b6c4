package installation

import (
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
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
	spent := func(namespace string) Spent {
		t.Helper()
		s, err := o.Settings(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return s.Spent[namespace]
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
	if greedy, other := spent("greedy"), spent("other"); greedy != (Spent{Log: true}) || other != (Spent{}) {
		t.Errorf("used up are %+v and %+v", greedy, other)
	}
	q.over = nil
	if names := told(); len(names) != 1 || spent("greedy") != (Spent{}) {
		t.Errorf("there is room again: told are %v, used up is %+v", names, spent("greedy"))
	}
}
