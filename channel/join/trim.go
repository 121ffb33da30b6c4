package join

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// The journal is settled from its front, so no broker has to keep holes, and a mark outlasts its parts:
//
//	a1 a2 A b1 c1 c2 C      a1, a2 and the mark A are settled; b1 waits, and keeps all behind it
//	        b1 c1 c2 C b1   once most records are done with, b1 is appended again and its first record settled
const (
	// Linger is how long a mark stays, for parts that come again after a crash.
	Linger = time.Minute
	// compactLeast is how many records a waiting part may keep in the journal at any rate.
	compactLeast = 1000
	// trimPatience is how long Trim waits for a record. The lease of a dead process takes 12 s to end.
	trimPatience = 20 * time.Second
	trimWindow   = 256
)

// verdict is the decision on the record at the front of the journal.
type verdict uint8

const (
	settle   verdict = iota
	notYet           // it is too young, or has not been seen, or its key is leased
	stays            // its part waits
	relocate         // its part waits, and is to be appended again
)

// Trim settles the records at the front of the journal that are done with. Marks stay for linger. It asks the
// backend nothing while there can be none. It must not be called again before it has returned.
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
	// A part is appended again only where that frees at least one other record.
	compact := lag.Records-parts > max(parts, compactLeast)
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
		if err := j.append(ctx, markOf(r.key, []ID{r.id})); err != nil {
			return err
		}
	}
	return j.CatchUp(ctx)
}

// settleFront settles up to most records, and returns the verdict that has stopped it. It is a member of the group for
// no longer than that: a move to another backend needs the records.
func (j *Journal) settleFront(ctx context.Context, group string, most int64, linger time.Duration, compact bool) (_ verdict, err error) {
	sub, err := j.Backend.Subscribe(ctx, j.Log, group, backend.Options{Window: trimWindow})
	if err != nil {
		return notYet, err
	}
	defer func() { err = errors.Join(err, sub.Close()) }()
	for range most {
		limited, cancel := context.WithTimeout(ctx, trimPatience)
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
	return notYet, nil // the next call finds out whether there are more
}

// judge returns the verdict on a record. With relocate the record is cached, so that no lease needs
// its position.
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
	if k, ids, ok := parseMark(&d.Record); ok {
		if young || slices.ContainsFunc(ids, func(id ID) bool { _, is := j.x.unmarked[ref{k, id}]; return is }) {
			return notYet
		}
		return settle
	}
	p, ok := PartOf(&d.Record)
	if !ok {
		return settle // not ours
	}
	switch h := j.x.find(p.Key, p.ID); {
	case h == 0:
		return settle
	case !j.x.waits(p.Key):
		return notYet // the lease may have this position
	case j.x.at(h).place > d.Offset+1:
		return settle
	case !compact:
		return stays
	case young:
		return notYet
	default:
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
