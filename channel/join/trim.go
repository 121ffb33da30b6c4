package join

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// The journal holds parts (a1, a2), and markers (A) that list parts as consumed. We ack its records strictly in order. That way the broker
// has no gaps to track, and a marker is never deleted before its parts:
//
//	a1 a2 A b1 c1 c2 C      a1, a2 and their marker A are acked; b1 is still waiting, and blocks the rest
//	        b1 c1 c2 C b1   once most records are obsolete, b1 is appended again and its old record is acked
const (
	// Linger is how long the journal lists a part as consumed, so that a copy that is redelivered after a crash is recognised.
	Linger = time.Minute
	// The journal is compacted only if it has more than minCompact obsolete records.
	minCompact = 1000
	// trimTimeout is how long Trim waits to receive a record. The broker takes 12 s to release records held by a dead process.
	trimTimeout = 20 * time.Second
	trimWindow  = 256
)

// verdict says what Trim does with the journal's oldest record.
type verdict uint8

const (
	settle   verdict = iota
	notYet           // the record is too recent, is not indexed yet, or its key is leased
	stays            // the record's part is still waiting
	relocate         // the record's part is still waiting, and is moved to the end of the journal
)

// Trim acks the obsolete records at the front of the journal. Records that list consumed parts are kept for at least linger. If Trim knows
// that there is nothing to ack, it does not contact the backend. Calls must not overlap.
func (j *Journal) Trim(ctx context.Context, linger time.Duration) (err error) {
	j.memorize(ctx, linger)
	j.mu.Lock()
	dirty, parts := j.dirty, int64(j.x.used)
	unmarked := slices.Collect(maps.Keys(j.x.unmarked))
	j.dirty = false
	j.mu.Unlock()
	if !dirty {
		return nil
	}
	last := notYet
	defer func() {
		j.mu.Lock()
		j.dirty = j.dirty || last == notYet || err != nil
		j.mu.Unlock()
	}()
	if len(unmarked) > 0 {
		return j.markAgain(ctx, unmarked)
	}
	_, group, _, _ := backend.ParseSideLog(j.Log)
	lag, err := j.Backend.Lag(ctx, j.Log, group)
	if errors.Is(err, backend.ErrNotFound) || err == nil && lag.Records == 0 {
		last = stays
		return nil
	}
	if err != nil {
		return err
	}
	// Compacting rewrites every waiting part, so do it only if there are more obsolete records than waiting parts.
	compact := lag.Records-parts > max(parts, minCompact)
	front, err := j.firstAfter(ctx, backend.Position{})
	if front == nil {
		return err
	}
	if last = j.judge(front, linger, compact); last == notYet || last == stays {
		return nil
	}
	last, err = j.settleFront(ctx, group, lag.Records, linger, compact)
	return err
}

func (j *Journal) markAgain(ctx context.Context, parts []ref) error {
	for _, r := range parts {
		if err := j.append(ctx, markerOf(r.key, []ID{r.id})); err != nil {
			return err
		}
	}
	return j.CatchUp(ctx)
}

// settleFront acks the journal's oldest records, up to the given limit, and returns why it stopped. It unsubscribes before returning,
// because an open subscription would block moving the log to another backend.
func (j *Journal) settleFront(ctx context.Context, group string, limit int64, linger time.Duration, compact bool) (_ verdict, err error) {
	sub, err := j.Backend.Subscribe(ctx, j.Log, group, backend.Options{Window: trimWindow})
	if err != nil {
		return notYet, err
	}
	defer func() { err = errors.Join(err, sub.Close()) }()
	for range limit {
		limited, cancel := context.WithTimeout(ctx, trimTimeout)
		d, err := sub.Receive(limited)
		cancel()
		if err != nil {
			return notYet, err
		}
		switch v := j.judge(d, linger, compact); v {
		case notYet, stays:
			return v, nil
		case relocate:
			if err := j.relocate(ctx, d); err != nil {
				return notYet, err
			}
		case settle:
		}
		if err := sub.Ack(d); err != nil {
			return notYet, err
		}
	}
	return notYet, nil // the limit is reached; notYet makes the next Trim check for more records
}

// judge decides whether Trim acks a record, keeps it, or moves it to the end of the journal.
func (j *Journal) judge(d *backend.Delivery, linger time.Duration, compact bool) verdict {
	j.mu.Lock()
	defer j.mu.Unlock()
	if d.Incarnation != j.read.Incarnation {
		j.moved = j.moved || j.read.Incarnation != ""
		return notYet
	}
	if j.moved || d.Offset > j.read.Offset {
		return notYet
	}
	young := time.Since(d.Stored) < linger || time.Since(j.opened) < linger
	if k, ids, ok := parseMarker(&d.Record); ok {
		if young || slices.ContainsFunc(ids, func(id ID) bool { _, is := j.x.unmarked[ref{k, id}]; return is }) {
			return notYet
		}
		return settle
	}
	p, ok := PartOf(&d.Record)
	if !ok {
		return settle // discard a record of unknown format
	}
	switch h := j.x.find(p.Key, p.ID); {
	case h == 0:
		return settle
	case !j.x.waits(p.Key):
		return notYet // the lease holder may still read this record
	case j.x.at(h).position > d.Offset+1:
		return settle
	case !compact:
		return stays
	case young:
		return notYet
	default:
		// Keep the record in memory, because the index still points to the original, which is about to be acked.
		j.x.cached[h] = &d.Record
		return relocate
	}
}

func (j *Journal) relocate(ctx context.Context, d *backend.Delivery) error {
	r, err := j.Renew(ctx, &d.Record)
	if err != nil {
		return err
	}
	return j.append(ctx, r)
}
