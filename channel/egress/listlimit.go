package egress

import (
	"context"
	"time"
)

// listLimit enforces the MaxInFlight of a Service with a list of addresses across edits. The usual limiter belongs to the first address,
// and knows nothing of the calls that began under another first address. A nil listLimit admits every call.
type listLimit struct {
	limiter *limiter
	lane    lane
}

// listLimitOf returns the limit that t shares with its Service's earlier targets. A Service that has had no list gets none, so that calls
// which hang at its former server do not hold up the new server. c.mu must be held.
func (c *Client) listLimitOf(t *Target) *listLimit {
	if t.LimitOf == "" {
		return nil
	}
	for other, e := range c.endpoints {
		if other.LimitOf == t.LimitOf && e.list != nil {
			return e.list
		}
	}
	if t.Service == "" {
		return nil
	}
	return &listLimit{limiter: newLimiter(t.MaxInFlight)}
}

func (l *listLimit) enter(ctx context.Context, maxInFlight int) (err error) {
	if l != nil {
		l.limiter.limitTo(maxInFlight)
		l.limiter.atLeast(maxInFlight) // this limit does not adapt
		_, err = l.limiter.acquire(ctx, &l.lane, true)
	}
	return err
}

func (l *listLimit) leave() {
	if l != nil {
		l.limiter.release(&l.lane, time.Now(), unclear)
	}
}
