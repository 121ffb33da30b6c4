package claimcheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Config configures a Checkroom. Stores, Current and Keys are required.
type Config struct {
	// Stores is keyed by store id. Payloads are written to Current; the other stores are read until nothing refers to them.
	Stores  map[string]Store
	Current string
	Keys    *Keys
	// TTL is how long a payload is kept without a renewal; 7 days if zero. Processes may use different TTLs.
	TTL time.Duration
	// Slack is added to every expiry time, to allow for clock skew and slow calls; 10 minutes if zero.
	Slack time.Duration
	// Keep is the size, in bytes, of the memory cache for payloads of up to 2 MiB; 0 for none.
	Keep int
	// Observer gets events for metrics. It may be nil.
	Observer Observer
	// Now is the clock; time.Now if nil.
	Now func() time.Time
}

// Validate checks the Config.
func (c *Config) Validate() error {
	if c.Keys == nil {
		return errors.New("claim check: no signing keys")
	}
	if c.TTL < 0 || c.Slack < 0 {
		return fmt.Errorf("claim check: ttl %v and slack %v must not be negative", c.TTL, c.Slack)
	}
	return (&storeSet{c.Stores, c.Current}).validate()
}

// Checkroom stores payloads and hands out claims to them. It does not close its stores. It is safe for concurrent use.
type Checkroom struct {
	keys    *Keys
	ttl     time.Duration
	slack   time.Duration
	notify  Observer
	now     func() time.Time
	storage atomic.Pointer[storeSet]
	linked  recent
	late    lateNotes
	naming  nameLocks
	macs    *macStore
	cache   *cache
	usage   usage

	failing atomic.Bool // whether the store refused the most recent put

	mu      sync.Mutex     // guards the fields below, and changes of the stores
	putting map[string]int // number of puts in flight, keyed by store id
}

// storeSet is an immutable snapshot of the stores.
type storeSet struct {
	stores  map[string]Store
	current string
}

func (r *storeSet) validate() error {
	if r.stores[r.current] == nil {
		return fmt.Errorf("claim check: no current store %q", r.current)
	}
	for id, s := range r.stores {
		if id == "" || len(id) > MaxStoreID || s == nil {
			return fmt.Errorf("claim check: invalid store %q", id)
		}
	}
	return nil
}

// New returns a Checkroom, or an error if c is invalid.
func New(c Config) (*Checkroom, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	r := &Checkroom{
		keys: c.Keys, notify: c.Observer, now: c.Now,
		ttl:     cmp.Or(c.TTL, 7*24*time.Hour),
		slack:   cmp.Or(c.Slack, 10*time.Minute),
		putting: map[string]int{},
		cache:   newCache(c.Keep),
		usage:   usage{wake: make(chan struct{}, 1), added: map[string]int64{}},
	}
	if macIsFast {
		r.macs = newMACStore()
	}
	if r.notify == nil {
		r.notify = unobserved{}
	}
	if r.now == nil {
		r.now = time.Now
	}
	r.storage.Store(&storeSet{maps.Clone(c.Stores), c.Current})
	return r, nil
}

// Use replaces the stores at runtime. Calls in flight continue with the old stores. Keep an old store open until Holds reports
// that it is empty and every process has switched to the new store.
func (r *Checkroom) Use(stores map[string]Store, current string) error {
	next := &storeSet{maps.Clone(stores), current}
	if err := next.validate(); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.storage.Store(next)
	return nil
}

// begin registers a put to the current store as in flight until end is called.
func (r *Checkroom) begin() (now *storeSet, end func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now = r.storage.Load()
	r.putting[now.current]++
	return now, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.putting[now.current]--
	}
}

// Storing returns the ids of the stores that this process may write to: the current store, then any with uploads in progress.
func (r *Checkroom) Storing() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	ids := []string{r.storage.Load().current}
	for id, n := range r.putting {
		if n > 0 && id != ids[0] {
			ids = append(ids, id)
		}
	}
	return ids
}

// Holds reports whether a store is still in use: it contains any of our objects, or this process is writing to it. Once new payloads go to
// another store, a false result never turns true again.
func (r *Checkroom) Holds(ctx context.Context, id string) (bool, error) {
	s, err := r.store(id)
	if err != nil {
		return false, err
	}
	// Check for uploads before listing the store, so that an upload that finishes in between is not missed.
	r.mu.Lock()
	coming := r.putting[id] > 0
	r.mu.Unlock()
	if coming {
		return true, nil
	}
	for _, folder := range []string{payloads, notes, globalNotes, notices} {
		for _, err := range s.List(ctx, folder) {
			return err == nil, err
		}
	}
	return false, nil
}

// store looks up a store by id. An unknown id yields the retryable ErrUnavailable, because the store may be configured later.
func (r *Checkroom) store(id string) (Store, error) {
	storage := r.storage.Load()
	if s := storage.stores[id]; s != nil {
		return s, nil
	}
	known := slices.Sorted(maps.Keys(storage.stores))
	return nil, fmt.Errorf("%w: store %q is not configured, only %q", ErrUnavailable, id, known)
}

// ParseHeader verifies and decodes a claim from a record header. owner is the record's channel, as "namespace/name".
func (r *Checkroom) ParseHeader(header, owner string) (Claim, error) {
	return r.keys.ParseHeader(header, owner)
}

// Header encodes and signs c as a record header. The header is valid only in the channel c.Owner.
func (r *Checkroom) Header(c Claim) (string, error) { return r.keys.Header(c) }

// Payload is the input of Checkroom.Store.
type Payload struct {
	// Owner is the channel, "namespace/name", whose record will carry the claim.
	Owner string
	// ContentType is the content type given by the sender. Values longer than MaxContentType are refused.
	ContentType string
	// Head is the data read so far, and Rest yields the remainder. Checkroom.Store does not retain Head.
	Head []byte
	Rest io.Reader
	// Length is the announced length, or negative if unknown. A payload of any other length is refused as truncated.
	Length int64
	// Limit is the largest accepted size in bytes; 0 means no limit.
	Limit int64
	// Same is an optional stored payload that may have the same content, such as the input of a step whose answer is being stored. If the
	// content does match, the stored payload is reused.
	Same *Claim
}

// Store writes a payload in one pass and returns the claim to it. On failure, nothing is stored. The error is a QuotaError,
// ErrTooLarge, ErrLength, ErrSlow, or an error of the underlying store. Errors from p.Rest and ctx are returned unchanged.
//
// Callers store the payload, then publish its record, then answer the sender. If the process dies in between, it leaves an
// unreferenced object, which is swept when it expires.
func (r *Checkroom) Store(ctx context.Context, p Payload) (Claim, error) {
	c, err := r.storePayload(ctx, p)
	if err != nil {
		r.notify.Failed(OpStore, err)
		return Claim{}, fmt.Errorf("store payload of %s: %w", p.Owner, err)
	}
	return c, nil
}

// Memory returns the most bytes of memory that r.Store needs for a payload of the given length. Pass a negative length if unknown.
func (r *Checkroom) Memory(length int64) int64 {
	n := int64(readaheadChunks*chunkSize + macChunk)
	if length >= 0 {
		n = min(n, length)
	}
	storage := r.storage.Load()
	if s, ok := storage.stores[storage.current].(Buffering); ok {
		n += s.PutMemory(length)
	}
	return n
}

// newClaim picks the store, object name and expiry for a new payload. The size and hashes are filled in after the data is read.
func (r *Checkroom) newClaim(storage *storeSet, p *Payload) (Claim, error) {
	if p.Limit > 0 && p.Length > p.Limit {
		return Claim{}, fmt.Errorf("%w: %d bytes, more than %d", ErrTooLarge, p.Length, p.Limit)
	}
	c := Claim{
		Store: storage.current, Owner: p.Owner, ContentType: p.ContentType,
		Expires: wholeSeconds(r.now().Add(r.ttl)),
	}
	c.Object = newKey(c.Owner, c.Expires).payload()
	return c, c.validate()
}

func (r *Checkroom) storePayload(ctx context.Context, p Payload) (Claim, error) {
	storage, end := r.begin()
	defer end()
	c, err := r.newClaim(storage, &p)
	if err != nil {
		return Claim{}, err
	}
	src := p.reader()
	if p.Same != nil {
		same, rest, err := r.compare(ctx, &p, src)
		if err != nil {
			return Claim{}, err
		}
		if same {
			return r.reuse(ctx, &p)
		}
		defer rest.close()
		src = rest
	}
	// A MAC lets this process verify the payload faster than SHA-256 when reading it back. A cached payload needs no verification.
	cached, mac := r.cache.begin(p.Length), (*macWriter)(nil)
	if cached == nil {
		mac = r.macs.begin()
	}
	pr := newPayloadReader(src, p.Limit, p.Length, mac, cached)
	defer pr.close()
	pr.late, pr.charge = r.lateFor(&c), charge{usage: &r.usage, namespace: c.Namespace(), patience: patienceIn(ctx)}
	start := r.now()
	if err := r.putObject(ctx, storage.stores[storage.current], c.Object, pr); err != nil {
		return Claim{}, err
	}
	c = pr.complete(c)
	r.macs.add(&c, pr.mac)
	r.cache.add(&c, pr.cached)
	pr.charge.end()
	r.countStored(&c, start)
	return c, nil
}

// lateFor returns a function that reports whether an upload has taken too long and must fail. The payload's TTL runs during the upload. We
// require half of it to be left, so that the payload cannot expire before its record is published.
func (r *Checkroom) lateFor(c *Claim) func() bool {
	return func() bool { return c.Expires.Sub(r.now()) < r.ttl/2 }
}

func (r *Checkroom) putObject(ctx context.Context, s Store, name string, from io.Reader) error {
	err := s.Put(ctx, name, from)
	if err == nil || errors.Is(err, ErrUnavailable) || errors.Is(err, ErrFull) && !errors.As(err, new(*QuotaError)) && !errors.Is(err, ErrNoRoom) {
		r.failing.Store(err != nil)
	}
	return err
}

func (r *Checkroom) countStored(c *Claim, start time.Time) {
	r.usage.add(c.Namespace(), c.Size)
	r.notify.Stored(c.Size, r.now().Sub(start))
}
