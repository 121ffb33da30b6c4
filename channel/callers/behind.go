package callers

import "time"

// behindFor is how long dispatchers may need, after a payload store outage, to store their backlog of answers.
const behindFor = 30 * time.Second

// MarkBehind records that some answers are not yet in the payload store because of a current or recent outage.
func (s *Notes) MarkBehind() { s.behindAt.Store(new(time.Now())) }

// StoreIsBehind reports whether the Store has had a recent outage. If so, an event may exist in spite of ErrUnknown: an event accepted
// during the outage leaves no trace in the Store until its answer is written.
func (c *Call) StoreIsBehind() bool {
	notes, ok := c.of.store.(*Notes)
	if !ok {
		return false
	}
	at := notes.behindAt.Load()
	return at != nil && time.Since(*at) < behindFor
}
