package callers

import "time"

// behindFor is how long after a payload store outage some answers may still be missing from the store, while dispatchers catch up.
const behindFor = 30 * time.Second

// MarkBehind records that some answers are not yet in the payload store because of a current or recent outage.
func (s *Notes) MarkBehind() { s.behindAt.Store(new(time.Now())) }

// StoreIsBehind reports whether the Store recently had an outage. The Store may then know nothing about an event that we accepted during
// the outage, so do not tell the client that there is no such event.
func (c *Call) StoreIsBehind() bool {
	notes, ok := c.of.store.(*Notes)
	if !ok {
		return false
	}
	at := notes.behindAt.Load()
	return at != nil && time.Since(*at) < behindFor
}
