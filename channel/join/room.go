package join

import (
	"sync"
	"sync/atomic"
)

const (
	// bytesPerPart sets how many events may wait in joins: the memory budget divided by this, or 4,194,304 by default. Waiting events are
	// not actually charged to the budget. If they were, they could leave no memory for reading the events that they wait for.
	bytesPerPart = 64
	// minParts is the lowest possible limit on waiting parts. It applies when the memory budget is small.
	minParts = 100_000
	// maxRememberedTotal is how many consumed parts all journals together remember.
	maxRememberedTotal = 2 * maxRemembered
)

// Room counts the parts that a process's journals hold in memory, to enforce shared limits. The zero value is empty. It is safe
// for concurrent use.
type Room struct {
	waiting, remembered, journals atomic.Int64

	mu         sync.Mutex
	namespaces map[string]*namespaceCount
}

type namespaceCount struct {
	waiting  atomic.Int64
	journals int // guarded by Room.mu
}

// share is one journal's contribution to the counts in a Room. It is guarded by Journal.mu.
type share struct {
	room                *Room
	name                string
	namespace           *namespaceCount
	waiting, remembered int
	left                bool
}

func (r *Room) enter(namespace string) share {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.namespaces[namespace]
	if n == nil {
		if r.namespaces == nil {
			r.namespaces = make(map[string]*namespaceCount)
		}
		n = new(namespaceCount)
		r.namespaces[namespace] = n
	}
	n.journals++
	r.journals.Add(1)
	return share{room: r, name: namespace, namespace: n}
}

// count updates the shared totals with the journal's current counts.
func (s *share) count(waiting, remembered int) {
	if s.left {
		return
	}
	s.room.waiting.Add(int64(waiting - s.waiting))
	s.namespace.waiting.Add(int64(waiting - s.waiting))
	s.room.remembered.Add(int64(remembered - s.remembered))
	s.waiting, s.remembered = waiting, remembered
}

func (s *share) leave() {
	if s.left {
		return
	}
	s.count(0, 0)
	s.left = true
	s.room.journals.Add(-1)
	s.room.mu.Lock()
	defer s.room.mu.Unlock()
	if s.namespace.journals--; s.namespace.journals == 0 {
		delete(s.room.namespaces, s.name)
	}
}

// hasRoom reports whether one more part may wait, given the process's memory budget in bytes. A namespace may add parts only while it uses
// less capacity than remains free. So a single namespace can fill at most half, which leaves room for others.
func (s *share) hasRoom(budget int64) bool {
	return s.namespace.waiting.Load() < max(budget/bytesPerPart, minParts)-s.room.waiting.Load()
}

// mayRemember returns how many consumed parts this journal may remember.
func (s *share) mayRemember() int {
	others := int(s.room.remembered.Load()) - s.remembered
	even := maxRememberedTotal / int(max(1, s.room.journals.Load()))
	return min(maxRemembered, max(maxRememberedTotal-others, even))
}
