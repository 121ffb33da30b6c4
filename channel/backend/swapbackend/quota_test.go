package swapbackend_test

import (
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
)

// quoted is a fake backend that always reports one namespace as over its quota.
type quoted struct {
	backend.Backend
	namespace string
	quota     int64
}

func (q *quoted) SetQuota(bytes int64) { q.quota = bytes }

func (q *quoted) Exceeded() []*backend.QuotaError {
	return []*backend.QuotaError{{Namespace: q.namespace, Quota: q.quota}}
}

func TestAQuotaHoldsOnEachMemberAlsoOnLaterOnes(t *testing.T) {
	t.Parallel()
	b := swapbackend.New(swapbackend.Config{Home: func(string) string { return "first" }})
	defer b.Close(t.Context())
	add := func(name string, m backend.Backend) {
		t.Helper()
		if err := b.Add(name, m); err != nil {
			t.Fatal(err)
		}
	}
	member := func() backend.Backend { return membackend.New(membackend.Options{}) }
	add("first", &quoted{Backend: member(), namespace: "a"})
	add("without", member())
	b.SetQuota(7)
	add("second", &quoted{Backend: member(), namespace: "b"})
	got := map[string]int64{}
	for _, e := range b.Exceeded() {
		got[e.Namespace] = e.Quota
	}
	if len(got) != 2 || got["a"] != 7 || got["b"] != 7 {
		t.Errorf("exceeded: %v, want a quota of 7 for a and b", got)
	}
}
