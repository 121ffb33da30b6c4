package sidelog

import (
	"context"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// An operator can have waiting events retried immediately, for example after their step has recovered:
//
//	Dispatcher.TryNow --> count the events in each side log --> Hurry.Ask --> that many events are retried now
//
// An event that fails again is appended to a side log. Stopping after the counted number keeps us from retrying it early once more.

// Hurry tells the reader of a side log to retry events before they are due. A nil *Hurry requests no early retries.
type Hurry struct {
	asked chan struct{} // capacity 1

	mu     sync.Mutex
	events int64
	at     time.Time // time of the last call to Ask
}

// NewHurry returns a Hurry with no pending request.
func NewHurry() *Hurry { return &Hurry{asked: make(chan struct{}, 1)} }

// Ask requests that the given number of events be retried immediately.
func (h *Hurry) Ask(events int64) {
	h.mu.Lock()
	h.events, h.at = events, time.Now()
	h.mu.Unlock()
	select {
	case h.asked <- struct{}{}:
	default:
	}
}

// Left reports whether some of the early retries requested by Ask have yet to start.
func (h *Hurry) Left() bool {
	if h == nil {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.events > 0
}

// Takes reports whether rec should be retried now although it is not due. If so, it uses up one of the retries requested by Ask.
func (h *Hurry) Takes(rec *backend.Delivery) bool {
	if !h.Left() {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if rec.Stored.After(h.at) {
		h.events = 0 // stop hurrying: rec was stored after Ask, so other processes have taken the remaining older events
		return false
	}
	h.events--
	return true
}

// Pause sleeps until the pause is over or Ask is called. It returns false if ctx ends first.
func (h *Hurry) Pause(ctx context.Context, pause time.Duration) bool {
	var asked chan struct{}
	if h != nil {
		asked = h.asked
	}
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
	case <-asked:
	}
	return true
}
