package join

import (
	"context"
	"errors"
	"slices"
	"strconv"
)

// MovedID returns a new ID for a part that a Trigger edit moves to another key. The old ID would look like a duplicate if an undo moved
// the part back.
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
	// A single-use key is closed once its parts have moved. But if only a callback answer has moved, its event has yet to arrive. Leave
	// the key open then, so that the event can wait here until it is moved too.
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
