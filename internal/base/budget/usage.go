package budget

import "sync"

// This file shares a limited resource among namespaces, and never takes back what it has granted. While total usage is below the limit,
// every request is admitted. One namespace could thus take everything, so there is an extra reserve of half the limit. A namespace may use
// the reserve while its own usage is less than what remains of the reserve. For example, if the limit is 100 and one namespace takes it
// all, a second can still get 25, a third about 12, and so on.

// Usage tracks how much of a resource each namespace holds. The zero value is empty. It is safe for concurrent use.
type Usage struct {
	mu          sync.Mutex
	total       int64
	byNamespace map[string]int64
}

// Add adds n, which may be negative, to a namespace's usage.
func (u *Usage) Add(namespace string, n int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.add(namespace, n)
}

// Total returns the combined usage of all namespaces.
func (u *Usage) Total() int64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.total
}

// Of returns the usage of one namespace.
func (u *Usage) Of(namespace string) int64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.byNamespace[namespace]
}

// Largest returns the namespace with the highest usage. Callers use it to choose where to evict.
func (u *Usage) Largest() (largest string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for namespace, n := range u.byNamespace {
		if n > u.byNamespace[largest] {
			largest = namespace
		}
	}
	return largest
}

// Admits reports whether a namespace may use more of the resource.
func (u *Usage) Admits(namespace string, limit int64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.admits(namespace, limit)
}

// Take adds n to a namespace's usage if Admits allows it, and reports whether it did.
func (u *Usage) Take(namespace string, n, limit int64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	admitted := u.admits(namespace, limit)
	if admitted {
		u.add(namespace, n)
	}
	return admitted
}

func (u *Usage) add(namespace string, n int64) {
	if u.byNamespace == nil {
		u.byNamespace = map[string]int64{}
	}
	u.total += n
	if u.byNamespace[namespace] += n; u.byNamespace[namespace] == 0 {
		delete(u.byNamespace, namespace)
	}
}

func (u *Usage) admits(namespace string, limit int64) bool {
	if u.total < limit {
		return true
	}
	free := limit + limit/2
	for _, n := range u.byNamespace {
		// A single namespace may be over the limit. Do not count its excess, or it could use up the reserve meant for the others.
		free -= min(n, limit)
	}
	return u.byNamespace[namespace] < free
}
