package join

import (
	"sync"
	"sync/atomic"
)

const (
	// bytesPerPart limits the events that wait in joins to one per 64 bytes of the memory budget (4,194,304 by default). They are not
	// charged to the budget, because they could then leave no memory for reading the events that they wait for.
	bytesPerPart = 64
	// minParts is the lowest possible limit on waiting parts. It applies when the memory budget is small.
	minParts = 100_000
	// Journals remember the parts that they have joined, to detect duplicates. maxRememberedTotal limits these entries per process.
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

// share counts the parts that one journal holds in memory, and adds them to the process-wide totals. Journal.mu guards it.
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

// count records how many parts the journal now holds, and adjusts the totals of its namespace and of the process.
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

// hasRoom reports whether one more part may wait, given the process's memory budget in bytes. To leave space for others, a namespace must
// stop once it holds as many parts as there is still space for. A namespace on its own therefore stops at half of the capacity.
func (s *share) hasRoom(budget int64) bool {
	return s.namespace.waiting.Load() < max(budget/bytesPerPart, minParts)-s.room.waiting.Load()
}

// mayRemember returns how many already joined parts this journal may remember in order to detect duplicates.
func (s *share) mayRemember() int {
	others := int(s.room.remembered.Load()) - s.remembered
	even := maxRememberedTotal / int(max(1, s.room.journals.Load()))
	return min(maxRemembered, max(maxRememberedTotal-others, even))
}
