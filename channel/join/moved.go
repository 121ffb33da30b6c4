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

// ErrTaken is returned by AddAnswer while the key is leased by Take. The caller should retry.
var ErrTaken = errors.New("the wait is being moved")

// Take leases a key before it is due, in order to move its parts elsewhere. It returns nil if the key is not waiting or is
// already ready.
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

// Moved is like Finish, but only for the given parts of a lease. The other parts keep waiting.
func (j *Journal) Moved(ctx context.Context, c *Claim, ids []ID) error {
	j.mu.Lock()
	parts := slices.DeleteFunc(slices.Clone(c.parts), func(p leasedPart) bool { return !slices.Contains(ids, p.id) })
	j.mu.Unlock()
	// Close a key that serves only one join, now that its parts have moved. The exception is a callback answer that arrived before its
	// event. The event will still come to this key, and must be able to wait here until it is moved too.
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
