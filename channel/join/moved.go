package join

import (
	"context"
	"errors"
	"slices"
	"strconv"
)

// MovedID returns a new ID for a part that moves to another key because its Trigger was edited. The old key remembers the old ID as
// consumed. If the edit were undone and the part came back with that ID, it would be dropped as a duplicate.
func MovedID(slot, slots int, former *Part) ID {
	return newID(slot, slots, former.Key.String(), strconv.FormatUint(uint64(former.ID), 16))
}

// ErrTaken is returned by AddAnswer while the key's parts are being moved elsewhere. The caller should retry.
var ErrTaken = errors.New("the wait is being moved")

// Take gives the caller exclusive access to the parts that wait under k, so that it can move them elsewhere. It returns nil if there are
// none, if someone else has claimed them, or if they are ready to be joined.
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

// Moved removes the parts with the given IDs from the journal, once the caller has stored them elsewhere. c's other parts keep waiting.
func (j *Journal) Moved(ctx context.Context, c *Claim, ids []ID) error {
	j.mu.Lock()
	parts := slices.DeleteFunc(slices.Clone(c.parts), func(p leasedPart) bool { return !slices.Contains(ids, p.id) })
	j.mu.Unlock()
	// A single-use key, such as a Parallel's, is now closed, so that further parts count as late. But a step's callback can arrive before
	// the event that it answers is stored here. If we moved such a callback, the key must stay open for that event.
	return j.mark(ctx, &Claim{Key: c.Key, parts: parts}, parts[0].id.once() && parts[0].id != answerID)
}

// Waits reports whether a key has parts, and is not leased.
func (j *Journal) Waits(k Key) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.waits(k)
}

// Claimed reports whether a key is leased.
func (j *Journal) Claimed(k Key) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.leases[k] != nil
}
