package reconcile

import (
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/resourceversion"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// cacheWait limits the wait for a write to appear in the cache. Without a limit, the wait might never end after an etcd restore,
// which lowers resource versions.
const cacheWait = 5 * time.Second

// writes remembers the last write to each object, so that reconciling can be skipped until the cache shows that write.
// Reconciling a stale copy would end in a conflict, which costs the API server as much as a write. The zero value is ready for
// use.
type writes struct {
	mu   sync.Mutex
	last map[types.NamespacedName]write
}

type write struct {
	version string
	at      time.Time
}

// note records the resource version that the API server returned for a write.
func (w *writes) note(o client.Object) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.last == nil {
		w.last = make(map[types.NamespacedName]write)
	}
	w.last[client.ObjectKeyFromObject(o)] = write{o.GetResourceVersion(), time.Now()}
}

// isStale reports whether a cached object is older than the last write.
func (w *writes) isStale(o client.Object) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	key := client.ObjectKeyFromObject(o)
	last, ok := w.last[key]
	if !ok {
		return false
	}
	if order, err := resourceversion.CompareResourceVersion(o.GetResourceVersion(), last.version); err == nil && order < 0 && time.Since(last.at) < cacheWait {
		return true
	}
	delete(w.last, key)
	return false
}

func (w *writes) forget(key types.NamespacedName) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.last, key)
}
