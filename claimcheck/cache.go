package claimcheck

import (
	"container/list"
	"crypto/sha256"
	"io"
	"sync"
)

// cache keeps an in-memory copy of small payloads. Most payloads are delivered right away by the process that stored them, and
// for a small payload, opening, reading and verifying the object is much of the cost.
//
//	write: payload --> the store, always
//	              '--> the cache, which makes room by dropping the least recently used payload
//	read:  from the cache if the payload is there, and otherwise from the store
//
// Cached data needs no verification, because it has not left the process since it was hashed. Every cached payload is also in the store, or
// is being uploaded to it.
//
// The bound field limits the total bytes of all buffers, including unused ones. A payload that does not fit is not cached.
type cache struct {
	bound int

	mu     sync.Mutex // guards the fields below, and every cachedPayload.users
	byName map[string]*cachedPayload
	used   list.List        // the *cachedPayload values of byName, most recently used first
	free   map[int][][]byte // unused buffers, keyed by capacity
	taken  int              // total size of all buffers, in bytes
}

// maxCachedPayload is the size limit for cached payloads. The cache saves the time to open a stored object, which matters little for
// larger payloads.
const maxCachedPayload = 2 << 20

// minCacheBuffer is the smallest buffer size. Buffer sizes double from there.
const minCacheBuffer = 64 << 10

// cachedPayload is a payload in memory. Its bytes do not change once it was added to the cache.
type cachedPayload struct {
	cache   *cache
	data    []byte
	sha256  [sha256.Size]byte
	name    string
	element *list.Element // entry in cache.used; nil if the payload is not in that list
	users   int           // reference count; the cache itself holds one reference
}

// newCache returns a cache with the given size limit in bytes. For 0 it returns a nil cache, which caches nothing.
func newCache(bound int) *cache {
	if bound <= 0 {
		return nil
	}
	return &cache{bound: bound, byName: map[string]*cachedPayload{}, free: map[int][][]byte{}}
}

// begin returns a buffer for a payload of the given length, or nil if it will not be cached. The caller must release the buffer.
func (k *cache) begin(length int64) *cachedPayload {
	if k == nil || length <= 0 || length > maxCachedPayload {
		return nil
	}
	size := minCacheBuffer
	for int64(size) < length {
		size *= 2
	}
	k.mu.Lock()
	buf, ok := k.take(size)
	k.mu.Unlock()
	if !ok {
		return nil
	}
	if buf == nil {
		buf = make([]byte, size)
	}
	return &cachedPayload{cache: k, data: buf[:length], users: 1}
}

// take reserves size bytes in the cache, or returns false. buf is a recycled buffer, or nil if the caller must allocate the buffer.
func (k *cache) take(size int) (buf []byte, ok bool) {
	for {
		if free := k.free[size]; len(free) > 0 {
			k.free[size] = free[:len(free)-1]
			return free[len(free)-1], true
		}
		if k.taken+size <= k.bound {
			k.taken += size
			return nil, true
		}
		if !k.shed() && !k.evict() {
			return nil, false
		}
	}
}

// shed frees a buffer that is not in use.
func (k *cache) shed() bool {
	for size, free := range k.free {
		if n := len(free); n > 0 {
			free[n-1] = nil
			k.free[size] = free[:n-1]
			k.taken -= size
			return true
		}
	}
	return false
}

// evict frees the buffer of the least recently used payload that is not in use.
func (k *cache) evict() bool {
	for e := k.used.Back(); e != nil; e = e.Prev() {
		if p, _ := e.Value.(*cachedPayload); p.users == 1 {
			k.remove(p)
			return true
		}
	}
	return false
}

// remove drops p from the cache. k.mu must be held.
func (k *cache) remove(p *cachedPayload) {
	delete(k.byName, p.name)
	k.used.Remove(p.element)
	p.element = nil
	k.done(p)
}

// done drops one reference to p, and recycles its buffer after the last. k.mu must be held.
func (k *cache) done(p *cachedPayload) {
	if p.users--; p.users == 0 {
		size := cap(p.data)
		k.free[size] = append(k.free[size], p.data[:0])
		p.data = nil
	}
}

// add caches p as the payload of c. p may be nil, and must not be modified afterwards.
func (k *cache) add(c *Claim, p *cachedPayload) {
	if p == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	p.name, p.sha256 = storedName(c.Store, c.Object), c.SHA256
	p.element = k.used.PushFront(p)
	p.users++
	k.byName[p.name] = p
}

// get returns the payload of a claim, or nil if it is not cached. The caller must release the payload.
func (k *cache) get(c *Claim) *cachedPayload {
	if k == nil {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	p := k.byName[storedName(c.Store, c.Object)]
	if p == nil || p.sha256 != c.SHA256 || int64(len(p.data)) != c.Size {
		return nil
	}
	k.used.MoveToFront(p.element)
	p.users++
	return p
}

// release drops one reference to p, which may be nil.
func (p *cachedPayload) release() {
	if p == nil {
		return
	}
	p.cache.mu.Lock()
	defer p.cache.mu.Unlock()
	p.cache.done(p)
}

// delete forgets a payload that is being deleted from its store.
func (k *cache) delete(store, object string) {
	if k == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if p := k.byName[storedName(store, object)]; p != nil {
		k.remove(p)
	}
}

// storedName returns a name for an object that is unique across stores.
func storedName(store, object string) string { return store + " " + object }

type cacheReader struct {
	notify Observer

	mu      sync.Mutex // serializes Read and Close, which net/http may call concurrently
	payload *cachedPayload
	rest    []byte
	closed  bool
}

func (r *cacheReader) Read(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, err := r.next(len(p))
	return copy(p, at), err
}

// Next implements Chunked.
func (r *cacheReader) Next(maxBytes int) ([]byte, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.next(maxBytes)
}

func (r *cacheReader) next(maxBytes int) ([]byte, error) {
	if r.closed {
		return nil, errClosed
	}
	if len(r.rest) == 0 {
		return nil, io.EOF
	}
	p := r.rest[:min(maxBytes, len(r.rest))]
	r.rest = r.rest[len(p):]
	r.notify.Fetched(int64(len(p)), len(r.rest) == 0)
	return p, nil
}

func (r *cacheReader) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.closed {
		r.closed, r.rest = true, nil
		r.payload.release()
	}
	return nil
}
