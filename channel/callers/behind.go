package callers

import "time"

// behindFor is how long after an outage of the payload store dispatchers may need to store the answers that have waited.
const behindFor = 30 * time.Second

// MarkBehind notes that some answers are not in the payload store yet, because it is or was away.
func (s *Notes) MarkBehind() { s.behindAt.Store(new(time.Now())) }

// StoreIsBehind reports whether ErrUnknown cannot be trusted just now. During an outage only its own process knows that an
// event was accepted, so the Store may know nothing of the event until it gets the answer.
func (c *Call) StoreIsBehind() bool {
	notes, ok := c.of.store.(*Notes)
	if !ok {
		return false
	}
	at := notes.behindAt.Load()
	return at != nil && time.Since(*at) < behindFor
}
