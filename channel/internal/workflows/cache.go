package workflows

import (
	"maps"
	"sync"
	"weak"
)

// Bytes of memory that each cache of workflows keeps.
const (
	programsKept  = 48 << 20
	documentsKept = 32 << 20
	filtersKept   = 8 << 20
	tokensKept    = 8 << 20

	definitionsKept = 2 << 20
)

// cache lets go of all entries of the largest namespace when it is full. It still finds an entry that something else holds, so
// that runs share one Program however often that happens.
type cache[K comparable, V any] struct {
	maxBytes int // bytes

	mu      sync.Mutex
	entries map[K]weak.Pointer[V]
	kept    map[string][]*V // by namespace
	bytesOf map[string]int  // likewise
	bytes   int
}

// cacheEntry is the memory of an entry without its value.
const cacheEntry = 1 << 10

func (c *cache[K, V]) get(key K) *V {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.entries[key].Value()
}

// put adds an entry whose key and value take so many bytes.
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
			return // One huge entry must not push out many small namespaces.
		}
		c.bytes -= c.bytesOf[largest]
		delete(c.bytesOf, largest)
		delete(c.kept, largest)
	}
	c.kept[namespace] = append(c.kept[namespace], v)
	c.bytesOf[namespace] += bytes
	c.bytes += bytes
}
