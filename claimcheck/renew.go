package claimcheck

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"
)

// Carry prepares c for a new record in the channel named by owner, and returns the Claim to put in that record. It renews the payload if
// less than half of its TTL is left. Call it before every publish, even to the same channel. Ack the original record only once the new
// record is durable.
//
// Namespaces never share a payload. For a channel in another namespace, Carry returns ErrOwner, and the caller must store a copy.
func (r *Checkroom) Carry(ctx context.Context, c Claim, owner string) (Claim, error) {
	c, err := r.carry(ctx, c, owner)
	if err != nil {
		r.notify.Failed(OpRenew, err)
		return Claim{}, fmt.Errorf("carry payload to %s: %w", owner, err)
	}
	return c, nil
}

func (r *Checkroom) carry(ctx context.Context, c Claim, owner string) (Claim, error) {
	if err := c.validate(); err != nil {
		return Claim{}, err
	}
	if err := validateOwner(owner); err != nil {
		return Claim{}, err
	}
	if !sameNamespace(c.Owner, owner) {
		return Claim{}, fmt.Errorf("%w: of %s", ErrOwner, c.Owner)
	}
	c.Owner = owner
	now := r.now()
	if c.Expires.Sub(now) >= r.ttl/2 {
		return c, nil
	}
	until := wholeSeconds(now.Add(r.ttl))
	if err := r.putMarker(ctx, &c, renewals, until); err != nil {
		return Claim{}, err
	}
	c.Expires = until
	return c, nil
}

func sameNamespace(a, b string) bool {
	na, _, _ := strings.Cut(a, "/")
	nb, _, _ := strings.Cut(b, "/")
	return na == nb
}

// putMarker writes an empty marker object that keeps c's payload from being swept before the given time.
func (r *Checkroom) putMarker(ctx context.Context, c *Claim, folder string, until time.Time) error {
	s, err := r.store(c.Store)
	if err != nil {
		return err
	}
	k, _ := parsePayload(c.Object)
	return s.Put(ctx, k.marker(folder, until), strings.NewReader(""))
}

// Discard deletes a payload before it expires, and reports whether it did. It keeps the payload if a download link may still be valid.
//
// The caller must be sure that nobody else needs the payload. Only one record may refer to it, counting dead letters. That record's log
// must have a single consumer group, whose subscriber was sent the data itself and no download link.
//
// Ack the record first, so that a crash cannot leave a record without its payload.
func (r *Checkroom) Discard(ctx context.Context, c Claim) (bool, error) {
	done, err := r.discard(ctx, &c)
	if err != nil {
		r.notify.Failed(OpDelete, err)
		return false, fmt.Errorf("delete payload of %s: %w", c.Owner, err)
	}
	if done {
		r.notify.Deleted(c.Size)
	}
	return done, nil
}

// Erase deletes a payload immediately, even if download links to it are still valid. Pass the Store and Object of the payload's Claim.
// Erase returns true if the payload is now gone. If that store is no longer configured, it does nothing and returns false.
func (r *Checkroom) Erase(ctx context.Context, namespace, store, object string) (bool, error) {
	s, unknown := r.store(store)
	if k, valid := parsePayload(object); unknown != nil || !valid || k.namespace != namespace {
		return false, nil
	}
	r.cache.delete(store, object)
	if err := s.Delete(ctx, object); err != nil { // the payload's renewal and link markers stay until they expire
		r.notify.Failed(OpDelete, err)
		return false, fmt.Errorf("erase payload of %s: %w", namespace, err)
	}
	return true, nil
}

func (r *Checkroom) discard(ctx context.Context, c *Claim) (bool, error) {
	if err := c.validate(); err != nil {
		return false, err
	}
	s, err := r.store(c.Store)
	if err != nil {
		return false, err
	}
	k, _ := parsePayload(c.Object)
	for o, err := range s.List(ctx, k.markers(links)) {
		if err != nil {
			return false, err
		}
		if _, until, ok := parseMarker(links, o.Name); ok && !r.over(until) {
			return false, nil
		}
	}
	// Delete the payload before its renewal markers. A crash in between then leaves only markers, which expire.
	r.cache.delete(c.Store, c.Object)
	if err := s.Delete(ctx, c.Object); err != nil {
		return false, err
	}
	r.usage.add(k.namespace, -c.Size)
	if c.Expires.Equal(k.expires) {
		return true, nil // the payload was never renewed, so it has no renewal markers
	}
	for o, err := range s.List(ctx, k.markers(renewals)) {
		if err != nil {
			return true, nil // ignore the error: the payload is deleted, and leftover markers expire
		}
		_ = s.Delete(ctx, o.Name)
	}
	return true, nil
}

// over reports whether t has passed on the clocks of all processes, allowing for a clock skew of r.slack.
func (r *Checkroom) over(t time.Time) bool { return r.now().After(t.Add(r.slack)) }

// recent caches the names of the marker objects that Link has written, to save writing them again. It is cleared when full.
type recent struct {
	mu      sync.Mutex
	markers map[string]struct{}
}

const maxRecent = 8192

func (m *recent) has(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, ok := m.markers[name]
	return ok
}

func (m *recent) add(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.markers == nil || len(m.markers) >= maxRecent {
		m.markers = map[string]struct{}{}
	}
	m.markers[name] = struct{}{}
}
