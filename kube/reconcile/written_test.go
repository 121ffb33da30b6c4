package reconcile

import (
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

func TestACachedObjectIsStaleUntilItShowsTheLastWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w writes
		at := func(name, version string) *v1alpha1.SidestepChannel {
			return &v1alpha1.SidestepChannel{ObjectMeta: metav1.ObjectMeta{Name: name, ResourceVersion: version}}
		}
		w.note(at("a", "10"))
		if !w.isStale(at("a", "9")) || w.isStale(at("b", "9")) || w.isStale(at("a", "10")) || len(w.last) > 0 {
			t.Errorf("only version 9 of a is stale, and the write is forgotten once it was seen: %v", w.last)
		}
		w.note(at("a", "20"))
		time.Sleep(cacheWait)
		if w.isStale(at("a", "3")) {
			t.Error("an object stays stale after etcd was restored")
		}
	})
}
