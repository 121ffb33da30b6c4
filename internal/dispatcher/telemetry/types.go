package telemetry

import (
	"sync"
	"unicode/utf8"
)

// Bounds on types of events as labels: senders choose them, and each makes series of its own.
const (
	maxTypes     = 50
	maxTypeBytes = 200
)

// otherType stands for all types beyond the bounds.
var otherType = "other"

// types are the event types that get their own label in metrics: the first that came.
type types struct {
	mu    sync.RWMutex
	known map[string]*string // to the same text
}

// label returns the same address for the same label.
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
		kept := of // copy here, so that looking up a known type does not allocate
		t.known[of] = &kept
	}
	return t.known[of]
}
