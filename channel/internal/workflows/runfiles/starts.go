package runfiles

import (
	"maps"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// A run frees its files only at its end. If a backlog of runs began at once, they could fill the store before any of them
// ends. So a run begins when there is room for the files that it, and the runs at work, are expected to make.

const (
	// freeShare is the part of the free space that one process counts on.
	freeShare = 3
	// aloneAfter is how long after its namespace's last work a run begins although it does not seem to fit: its answers may be small. By
	// then the files of the runs before are deleted.
	aloneAfter = time.Minute
	// smallNeed is not worth a wait.
	smallNeed = 1 << 20
)

// Starts counts the room that the runs of a process expect to need. Any goroutine may use it.
type Starts struct {
	mu       sync.Mutex
	expected budget.Usage
	worked   map[string]time.Time // by namespace, for aloneAfter
}

// Begin reports whether a new run may begin. If so, it is as Resume.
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

// Resume counts the need of a run until Leave.
func (s *Starts) Resume(namespace string, need int64) { s.add(namespace, need) }

// Leave says that a run has left memory.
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
