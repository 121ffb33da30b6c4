package runfiles

import (
	"sync"
	"time"
)

// A run frees its files only at its end. If a backlog of runs began at once, they could fill the store before any of them
// ends. So a run begins when there is room for the files that it, and the runs at work, are expected to make.

const (
	// freeShare is the part of the free space that one process counts on.
	freeShare = 3
	// aloneAfter is how long after the last work a run begins although it does not seem to fit: its answers may be small. By
	// then the files of the runs before are deleted.
	aloneAfter = time.Minute
	// smallNeed is not worth a wait.
	smallNeed = 1 << 20
)

// Starts counts the room that the runs of a process expect to need. Any goroutine may use it.
type Starts struct {
	mu       sync.Mutex
	expected int64
	worked   time.Time
}

// Begin reports whether a new run may begin. If so, it is as Resume.
func (s *Starts) Begin(need, free int64) bool {
	if need < smallNeed {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.expected+need > free/freeShare && (s.expected > 0 || time.Since(s.worked) < aloneAfter) {
		return false
	}
	s.expected += need
	return true
}

// Resume counts the need of a run until Leave.
func (s *Starts) Resume(need int64) { s.add(need) }

// Leave says that a run has left memory.
func (s *Starts) Leave(need int64) { s.add(-need) }

func (s *Starts) add(n int64) {
	if max(n, -n) >= smallNeed {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.expected, s.worked = s.expected+n, time.Now()
	}
}
