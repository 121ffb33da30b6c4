package telemetry

import (
	"sync"
	"unicode/utf8"
)

// Limits on the event types used as metric labels. Senders choose the types, and each type creates new series.
const (
	maxTypes     = 50
	maxTypeBytes = 200
)

// otherType is the label for all event types beyond the limits.
var otherType = "other"

// types interns the event types that get their own metric label, which are the first maxTypes seen.
type types struct {
	mu    sync.RWMutex
	known map[string]*string // each value points to a copy of its key
}

// label returns the interned label for an event type, so that labels can be compared by pointer.
func (t *types) label(of string) *string {
	t.mu.RLock()
	known := t.known[of]
	t.mu.RUnlock()
	if known != nil {
		return known
	}
	if len(of) > maxTypeBytes || !utf8.ValidString(of) {
		return &otherType
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.known[of] != nil:
	case len(t.known) >= maxTypes:
		return &otherType
	case t.known == nil:
		t.known = make(map[string]*string)
		fallthrough
	default:
		kept := of // copy first: taking the parameter's address would allocate on every call
		t.known[of] = &kept
	}
	return t.known[of]
}
