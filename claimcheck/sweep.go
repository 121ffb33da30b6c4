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

// Sweep deletes, from all stores, the expired payloads that no unacked record or valid link refers to. It reads no log:
//
//	put, or renewed         published at the latest     expires
//	-----|----------------------------|--------------------|-------> time
//	     '-- at least half of its time remains: else it --'
//	         is renewed first, see Carry
//
// Every record that refers to a payload was thus stored before the payload expired. If all unacked records of the namespace were
// stored later, none refers to the payload. A stuck record keeps payloads alive only if they are in the same namespace and
// expired after the record was stored.
//
// The order of these steps makes Sweep safe to run concurrently with publishers and other sweepers:
//
//  1. candidates: payloads whose name says that their time is over
//  2. the oldest unacked record of their namespaces
//  3. the renewals and links of the candidates
//  4. delete the candidates that have expired even with these, and did so before that record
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
	// Sweep about sweepBatch payloads at a time, to bound memory. A hash of the name picks each payload's batch. Paging would not work,
	// because listings are unordered and some expired payloads stay in them.
	parts := uint64(n+sweepBatch-1) / sweepBatch
	for part := range parts {
		if err := w.part(ctx, part, parts); err != nil {
			return err
		}
	}
	return errors.Join(w.markers(ctx), w.unknown)
}

// over reports whether an object that expires at until may be deleted. An expired object is kept while its namespace has an unacked record
// from before the expiry, because that record may still need the object.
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
		// Skip payloads that an unacked record may still need. Check this before reading the renewals. If we read them first, a publisher
		// could renew and ack in between, and we would delete a payload that is in use.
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

// extend pushes back the expiry of the candidates that were renewed or linked to. The marker objects in folder give the new times.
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

// markers deletes expired markers, the small objects that extend a payload's life. A marker stays while an unacked record predates its
// expiry, because that record may still need the payload.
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
