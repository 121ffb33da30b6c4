package join

import (
	"context"
	"errors"
	"slices"
	"strconv"
)

// MovedID returns the ID that the part of a Trigger gets under another key. It is not the event's EventID: an edit may be
// undone, and the former key has a mark for that.
func MovedID(slot, slots int, former *Part) ID {
	return newID(slot, slots, former.Key.String(), strconv.FormatUint(uint64(former.ID), 16))
}

// ErrTaken is the error of AddAnswer for a wait that may be about to move: ask again.
var ErrTaken = errors.New("the wait is being moved")

// Take leases a key before its wait is to end, for parts that are to wait elsewhere. It returns nil if the key does not
// wait, or is due at once.
func (j *Journal) Take(k Key) *Claim {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.moved || !j.x.waits(k) || j.x.isDueAtOnce(k) {
		return nil
	}
	c := j.x.lease(k)
	c.taken = true
	return c
}

// Moved is Finish for some parts of a lease. The others wait on.
func (j *Journal) Moved(ctx context.Context, c *Claim, ids []ID) error {
	j.mu.Lock()
	parts := slices.DeleteFunc(slices.Clone(c.parts), func(p leasedPart) bool { return !slices.Contains(ids, p.id) })
	j.mu.Unlock()
	// The event of an early answer may still come here, and has to wait until it is moved, too.
	return j.mark(ctx, &Claim{Key: c.Key, parts: parts}, parts[0].id.once() && parts[0].id != answerID)
}

// Waits reports whether a key has parts, and is not leased.
func (j *Journal) Waits(k Key) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.waits(k)
}

// Claimed reports whether somebody holds the lease of a key.
func (j *Journal) Claimed(k Key) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.leases[k] != nil
}
