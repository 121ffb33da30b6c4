package backendtest

import (
	"fmt"
	"slices"
	"sync"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// orderChecker checks that the records of one key are delivered in log order to one
// member at a time.
type orderChecker struct {
	start map[string]int // first expected sequence number of each key; 0 if absent

	mu   sync.Mutex
	keys map[string]*keyState
}

type keyState struct {
	owner *orderMember
	got   map[int]bool // the sequence numbers that owner has received
	last  int
	acked map[int]bool // the sequence numbers that any consumer has acked
	ever  map[int]bool // the sequence numbers that any consumer has received
}

func newOrderChecker() *orderChecker { return &orderChecker{keys: make(map[string]*keyState)} }

func (k *orderChecker) key(name string) *keyState {
	s := k.keys[name]
	if s == nil {
		s = &keyState{got: make(map[int]bool), acked: make(map[int]bool), ever: make(map[int]bool)}
		k.keys[name] = s
	}
	return s
}

// delivered notes that m received d. It returns an error if m should not have received d.
func (k *orderChecker) delivered(m *orderMember, d *backend.Delivery) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if m.gone {
		return nil // ignore deliveries to a member that has left
	}
	var n int
	if _, err := fmt.Sscan(idOf(d), &n); err != nil {
		return fmt.Errorf("%s received %q, which nobody published", m.name, idOf(d))
	}
	m.held = append(m.held, d)
	s := k.key(d.Key)
	defer func() { s.got[n], s.ever[n], s.last = true, true, n }()
	if old := s.owner; old != m {
		s.owner, s.got = m, make(map[int]bool)
		if old != nil && !old.gone && slices.ContainsFunc(old.held, func(h *backend.Delivery) bool { return h.Key == d.Key }) {
			return fmt.Errorf("%s received %s of key %s while %s holds others of that key", m.name, idOf(d), d.Key, old.name)
		}
	} else if n <= s.last {
		return fmt.Errorf("%s received %d of key %s after %d", m.name, n, d.Key, s.last)
	}
	for before := k.start[d.Key]; before < n; before++ {
		if !s.acked[before] && !s.got[before] {
			return fmt.Errorf("%s received %d of key %s, but %d is not settled", m.name, n, d.Key, before)
		}
	}
	return nil
}

// acking records that m is about to ack d. It returns false if m has left the group, and so must not ack.
func (k *orderChecker) acking(m *orderMember, d *backend.Delivery) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if m.gone {
		return false
	}
	m.held = slices.DeleteFunc(m.held, func(h *backend.Delivery) bool { return h == d })
	var n int
	if _, err := fmt.Sscan(idOf(d), &n); err == nil {
		k.key(d.Key).acked[n] = true
	}
	return true
}

func (k *orderChecker) leaving(m *orderMember) {
	k.mu.Lock()
	defer k.mu.Unlock()
	m.gone, m.held = true, nil
}

func (k *orderChecker) isGone(m *orderMember) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return m.gone
}

func (k *orderChecker) heldBy(m *orderMember) []*backend.Delivery {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Clone(m.held)
}

// missing returns which of the first n records of each key were never received.
func (k *orderChecker) missing(n int) (s []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, key := range orderKeys {
		for i := range n {
			if !k.key(key).ever[i] {
				s = append(s, fmt.Sprint(key, i))
			}
		}
	}
	return s
}
