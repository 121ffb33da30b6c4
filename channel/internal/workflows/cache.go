package workflows

import (
	"maps"
	"sync"
	"weak"
)

// Capacities of the Runtime's caches, in bytes.
const (
	programsKept  = 48 << 20
	documentsKept = 32 << 20
	filtersKept   = 8 << 20
	tokensKept    = 8 << 20

	definitionsKept = 2 << 20
)

// cache is a size-limited cache. When it is full, it evicts all entries of the namespace that uses the most. It keeps weak pointers to
// evicted values, and so still finds those that are in use. Without that, concurrent runs could each compile their own Program.
type cache[K comparable, V any] struct {
	maxBytes int

	mu      sync.Mutex
	entries map[K]weak.Pointer[V]
	kept    map[string][]*V // strong references, by namespace
	bytesOf map[string]int  // total size, by namespace
	bytes   int
}

// cacheEntry is the fixed memory overhead of an entry, in bytes.
const cacheEntry = 1 << 10

func (c *cache[K, V]) get(key K) *V {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.entries[key].Value()
}

// put adds an entry. bytes is the combined size of its key and value.
func (c *cache[K, V]) put(namespace string, key K, v *V, bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries, c.kept, c.bytesOf = map[K]weak.Pointer[V]{}, map[string][]*V{}, map[string]int{}
	}
	if bytes += cacheEntry; c.bytes+bytes > c.maxBytes {
		maps.DeleteFunc(c.entries, func(_ K, v weak.Pointer[V]) bool { return v.Value() == nil })
	}
	if c.entries[key] = weak.Make(v); bytes > c.maxBytes {
		return
	}
	for c.bytes+bytes > c.maxBytes {
		largest, size := "", 0
		for name, n := range c.bytesOf {
			if name == namespace {
				n += bytes
			}
			if n > size {
				largest, size = name, n
			}
		}
		if bytes > max(size, c.maxBytes/4) {
			return // do not retain a huge entry, which would evict many small namespaces
		}
		c.bytes -= c.bytesOf[largest]
		delete(c.bytesOf, largest)
		delete(c.kept, largest)
	}
	c.kept[namespace] = append(c.kept[namespace], v)
	c.bytesOf[namespace] += bytes
	c.bytes += bytes
}
