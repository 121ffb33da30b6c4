package budget

import "sync"

// This file shares a limit among namespaces, where nothing can be taken back from the namespace that came first.
//
// Up to the limit anyone is admitted, so a namespace that is alone has all of it. Beyond the limit lies a reserve of half its
// size, in which a namespace is admitted while it has less than remains free. So the namespace that has used up the limit is
// refused, a second one still gets a quarter of the limit, a third one an eighth, and so on.

// Usage counts what each namespace has of one resource. The zero value is empty. Any goroutine may use it.
type Usage struct {
	mu          sync.Mutex
	total       int64
	byNamespace map[string]int64
}

// Add counts n more for a namespace, or less if n is negative.
func (u *Usage) Add(namespace string, n int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.add(namespace, n)
}

// Total returns what all namespaces have together.
func (u *Usage) Total() int64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.total
}

// Of returns what a namespace has.
func (u *Usage) Of(namespace string) int64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.byNamespace[namespace]
}

// Largest returns the namespace that has the most. It is the one to evict, where something can be taken back.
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

// Admits reports whether a namespace may have more.
func (u *Usage) Admits(namespace string, limit int64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.admits(namespace, limit)
}

// Take counts n more for a namespace if that is admitted, and reports whether it is.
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
		free -= min(n, limit) // A namespace that has overshot the limit must not use up the reserve of the others.
	}
	return u.byNamespace[namespace] < free
}
