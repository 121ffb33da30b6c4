package runfiles

import (
	"maps"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// A run frees its files only when it ends. If a backlog of runs started at once, they could fill the store before any of them
// finished. So a run starts only if there is space for the files that it and all active runs are expected to create.

const (
	// One process may reserve 1/freeShare of the store's free space.
	freeShare = 3
	// A namespace that has had no active run for aloneAfter may start one even if the store seems too full. Waiting longer would not help,
	// because the files of its finished runs are deleted by then. The run may also need less than we estimate.
	aloneAfter = time.Minute
	// A run that is expected to store fewer than smallNeed bytes starts without a reservation.
	smallNeed = 1 << 20
)

// Starts tracks the payload store space reserved by this process's runs. It is safe for concurrent use.
type Starts struct {
	mu       sync.Mutex
	expected budget.Usage
	worked   map[string]time.Time // time of each namespace's last activity; see aloneAfter
}

// Begin reports whether a new run may start. If so, it reserves the bytes that the run needs until Leave is called.
func (s *Starts) Begin(namespace string, need, free int64) bool {
	if need < smallNeed {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	isAlone := s.expected.Of(namespace) == 0 && time.Since(s.worked[namespace]) >= aloneAfter
	s.expected.Add(namespace, need)
	if !isAlone && !s.expected.Admits(namespace, max(0, free)/freeShare+1) {
		s.expected.Add(namespace, -need)
		return false
	}
	return true
}

// Resume unconditionally reserves the given number of bytes until Leave is called.
func (s *Starts) Resume(namespace string, need int64) { s.add(namespace, need) }

// Leave releases a run's reservation when the run leaves memory.
func (s *Starts) Leave(namespace string, need int64) { s.add(namespace, -need) }

func (s *Starts) add(namespace string, n int64) {
	if max(n, -n) >= smallNeed {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.expected.Add(namespace, n)
		if s.worked == nil {
			s.worked = map[string]time.Time{}
		}
		maps.DeleteFunc(s.worked, func(_ string, at time.Time) bool { return time.Since(at) >= aloneAfter })
		s.worked[namespace] = time.Now()
	}
}
