package claimcheck

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"time"
)

// Oldest returns the time at which a namespace's oldest unacked record was stored, across all its channels and groups. The time
// is zero if there is no such record. After an error, no payload of that namespace is swept.
type Oldest func(ctx context.Context, namespace string) (time.Time, error)

// Swept counts the objects that a sweep deleted.
type Swept struct {
	Payloads int
	Bytes    int64 // total size of the payloads, including trailers
	Marks    int   // expired renewal and link markers
	Partials int   // leftovers of interrupted puts
}

const (
	// sweepBatch is how many payloads a sweep holds in memory at a time.
	sweepBatch = 8192
	// partialAge is how long after its last write (on S3, after its start) an unfinished put counts as abandoned.
	partialAge = 24 * time.Hour
)

// Sweep deletes, from all stores, the expired payloads that no unacked record or valid download link refers to. It does not read the
// records to find out. It relies on the rule that a payload has at least half of its TTL left whenever a record for it is published:
//
//	stored or renewed      last moment to publish without renewing (see Carry)      expires
//	--------|---------------------------------------|----------------------------------|-------> time
//	                                                '-------- half of the TTL ---------'
//
// For example, a payload that expired at 10:00 can only appear in records from before 10:00. If the namespace's oldest unacked record is
// from 11:00, the payload is unused. A stuck record thus keeps all payloads that expire after it was stored, but only in its own namespace.
//
// The order of these steps makes Sweep safe to run concurrently with publishers and other sweepers:
//
//  1. List the payloads whose original expiry, which is part of their name, has passed.
//  2. Find the oldest unacked record of each of their namespaces.
//  3. Read their renewals and download links, which may extend the expiry.
//  4. Delete a payload if its final expiry has passed, and is earlier than the record from step 2.
//
// Meanwhile an event may move to a new record that step 2 misses. The moving process first renews the payload if needed (Carry),
// then publishes the new record, and only then acks the old record. So if step 2 missed the old record too, the renewal had
// already been written, and step 3 sees the renewal.
func (r *Checkroom) Sweep(ctx context.Context, oldest Oldest) (Swept, error) {
	var total Swept
	var errs []error
	for id, s := range r.storage.Load().stores {
		w := &sweep{r: r, id: id, s: s, oldest: oldest, seed: maphash.MakeSeed(), total: &total, namespaces: map[string]time.Time{}}
		if err := w.run(ctx); err != nil {
			err = fmt.Errorf("sweep payload store %q: %w", id, err)
			r.notify.Failed(OpSweep, err)
			errs = append(errs, err)
		}
	}
	return total, errors.Join(errs...)
}

// sweep is the sweep of one store.
type sweep struct {
	r      *Checkroom
	id     string // the store's id
	s      Store
	oldest Oldest
	seed   maphash.Seed
	total  *Swept

	namespaces map[string]time.Time // cached results of the oldest() callback
	unknown    error                // errors of the oldest() callback, joined
}

// candidate is a payload that has expired according to its name. A renewal or a link may still extend its life.
type candidate struct {
	size int64
	// until is when the payload expires, including extensions by renewals and links.
	until time.Time
}

func (w *sweep) run(ctx context.Context) error {
	n, err := w.survey(ctx)
	if err != nil {
		return err
	}
	// To bound memory, handle the expired payloads in batches, chosen by a hash of their name. Listings are unordered, so we cannot resume
	// one. Nor can we take the first few names each time: payloads that are still in use would come up again and again.
	parts := uint64(n+sweepBatch-1) / sweepBatch
	for part := range parts {
		if err := w.part(ctx, part, parts); err != nil {
			return err
		}
	}
	return errors.Join(w.markers(ctx), w.unknown)
}

// over reports whether an object that expires at the given time may be deleted. Records that were stored before that time may still refer
// to the object. So the time must have passed, and the namespace must have no unacked record that old.
func (w *sweep) over(ctx context.Context, namespace string, until time.Time) bool {
	if !w.r.over(until) {
		return false
	}
	oldest, known := w.namespaces[namespace]
	if !known {
		var err error
		if oldest, err = w.oldest(ctx, namespace); err != nil {
			w.unknown = errors.Join(w.unknown, fmt.Errorf("find the oldest unsettled record of namespace %s: %w", namespace, err))
			oldest = time.Unix(0, 0) // assume a very old record, so that nothing is deleted
		}
		w.namespaces[namespace] = oldest
	}
	return oldest.IsZero() || oldest.After(until.Add(w.r.slack))
}

// survey counts the payloads that are past their original expiry, which is part of their name. It also deletes abandoned uploads and
// expired notes.
func (w *sweep) survey(ctx context.Context) (n int, err error) {
	for o, err := range w.s.List(ctx, "") {
		if err != nil {
			return 0, err
		}
		if o.Partial {
			if err := w.partial(ctx, o); err != nil {
				return 0, err
			}
		} else if _, ok := w.candidate(o); ok {
			n++
		} else if err := w.note(ctx, o); err != nil {
			return 0, err
		}
	}
	return n, nil
}

func (w *sweep) partial(ctx context.Context, o Object) error {
	if w.r.now().Sub(o.Modified) < partialAge {
		return nil
	}
	if err := w.s.Delete(ctx, o.Name); err != nil {
		return err
	}
	w.total.Partials++
	return nil
}

// candidate reports whether o is a payload that has expired according to its name. It returns false for unrelated objects.
func (w *sweep) candidate(o Object) (key, bool) {
	k, ok := parsePayload(o.Name)
	return k, ok && !o.Partial && w.r.over(k.expires)
}

func (w *sweep) part(ctx context.Context, part, parts uint64) error {
	candidates := map[key]candidate{}
	for o, err := range w.s.List(ctx, payloads) {
		if err != nil {
			return err
		}
		// Check for unacked records (w.over) now, and read the renewals afterwards. In the opposite order, a publisher could renew a
		// payload and ack its old record between the two reads. We would see neither, and delete a payload that is in use.
		if k, ok := w.candidate(o); ok && maphash.String(w.seed, o.Name)%parts == part && w.over(ctx, k.namespace, k.expires) {
			candidates[k] = candidate{o.Size, k.expires}
		}
	}
	if len(candidates) == 0 {
		return nil
	}
	for _, folder := range []string{renewals, links} {
		if err := w.extend(ctx, folder, candidates); err != nil {
			return err
		}
	}
	return w.delete(ctx, candidates)
}

// extend postpones the expiry of candidates that were renewed or have a download link. Each renewal or link has left an empty marker object
// in folder, with the new expiry in its name. The latest expiry wins.
func (w *sweep) extend(ctx context.Context, folder string, candidates map[key]candidate) error {
	for o, err := range w.s.List(ctx, folder) {
		if err != nil {
			return err
		}
		k, until, ok := parseMarker(folder, o.Name)
		if c, wanted := candidates[k]; ok && wanted && until.After(c.until) {
			c.until = until
			candidates[k] = c
		}
	}
	return nil
}

func (w *sweep) delete(ctx context.Context, candidates map[key]candidate) error {
	for k, c := range candidates {
		if !w.over(ctx, k.namespace, c.until) {
			continue
		}
		w.r.cache.delete(w.id, k.payload())
		if err := w.s.Delete(ctx, k.payload()); err != nil {
			return err
		}
		w.total.Payloads++
		w.total.Bytes += c.size
		w.r.notify.Swept(c.size)
	}
	return nil
}

// markers deletes expired markers, the empty objects that extend a payload's life. A marker stays while an unacked record may still need
// its payload: see sweep.over.
func (w *sweep) markers(ctx context.Context) error {
	for _, folder := range []string{renewals, links} {
		for o, err := range w.s.List(ctx, folder) {
			if err != nil {
				return err
			}
			k, until, ok := parseMarker(folder, o.Name)
			if !ok || o.Partial || !w.over(ctx, k.namespace, until) {
				continue
			}
			if err := w.s.Delete(ctx, o.Name); err != nil {
				return err
			}
			w.total.Marks++
		}
	}
	return nil
}
