package storetest

import (
	"testing"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// Harness makes the stores that Run tests. Only Open is required.
type Harness struct {
	// Open makes an empty store. The suite closes it.
	Open func(t *testing.T) claimcheck.Store
	// Down makes a store that cannot be reached.
	Down func(t *testing.T) claimcheck.Store
	// Interrupt simulates a process that was killed during a Put of name, by leaving a partial upload in s. The store s comes from Open.
	Interrupt func(t *testing.T, s claimcheck.Store, name string)
	// Replicated creates an empty store with several replicas. refill wipes one replica, and returns once it has caught up.
	Replicated func(t *testing.T) (s claimcheck.Store, refill func())
	// InMemory is true if the store keeps its objects on the heap. The memory test is then skipped.
	InMemory bool
}

// Run runs the conformance suite against the stores that h creates.
func Run(t *testing.T, h Harness) {
	t.Helper()
	for _, test := range []struct {
		name string
		run  func(*testing.T, Harness)
	}{
		{"bytes come back as they were", bytesComeBack},
		{"any range can be read", anyRange},
		{"an object is replaced in one step", replaced},
		{"an object that is being replaced is never missing", replacedWhileRead},
		{"nothing is missing or old while a replica is refilled", refilled},
		{"of several that create an object, one succeeds", created},
		{"names that are notes are objects like others", onceNotes},
		{"a missing object is ErrNotFound", missing},
		{"names that are none are refused", badNames},
		{"a failing reader leaves nothing", failingReader},
		{"a context that ends leaves nothing", cancelledPut},
		{"an object is not there before it is complete", invisible},
		{"delete is idempotent", deleteTwice},
		{"list is complete", listAll},
		{"list can be left early", listBreak},
		{"list ends with its context", listCancelled},
		{"puts and reads at once do not disturb each other", concurrent},
		{"a reader closed early does no harm", closeEarly},
		{"memory does not grow with the object", constantMemory},
		{"what cannot be reached is ErrUnavailable", unavailable},
		{"what a killed put left is found and deleted", interrupted},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, h) })
	}
}

// open creates a store that is closed when the test ends.
func (h Harness) open(t *testing.T) claimcheck.Store {
	t.Helper()
	s := h.Open(t)
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	return s
}
