//go:build unix && !lean

package main

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"
)

// orderPromise is how much docs/flows/guarantees.md promises after a disturbance. Each promise includes the weaker promises.
type orderPromise int

const (
	firstInOrder orderPromise = iota // no event is lost, or comes before its predecessor was accepted
	endsOnNewest                     // repeats end on the key's newest event
	onceEach                         // nothing is repeated, and a key's calls do not overlap
)

// lastingSteps are the steps that no edit removes.
var lastingSteps = []string{"a", "b", "c"}

type stepAndKey struct {
	step string
	key  int
}

// keyCalls is what one step has seen of one key.
type keyCalls struct {
	accepted []int
	newest   int
	early    []int // events that came before their predecessor was accepted
	open     int
	overlaps int
}

// orderedSteps serves the steps of a PerKey Sequence, one for each path, and records their calls.
type orderedSteps struct {
	mu       sync.Mutex
	calls    map[stepAndKey]*keyCalls
	posted   map[int]int // the newest event of each key that got a 202
	finished int         // events that have reached step c
	refusal  int         // if not 0, step b answers every third key with this status
	refused  int
	copyKey  bool
}

func (s *orderedSteps) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// of returns what a step has seen of a key. s.mu must be held.
func (s *orderedSteps) of(step string, key int) *keyCalls {
	at := stepAndKey{step, key}
	if s.calls[at] == nil {
		s.calls[at] = new(keyCalls)
	}
	return s.calls[at]
}

func (s *orderedSteps) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	step := r.URL.Path[1:]
	key, err := strconv.Atoi(r.Header.Get("Ce-Partitionkey"))
	n, err2 := strconv.Atoi(r.Header.Get("Ce-Id"))
	if err != nil || err2 != nil {
		http.Error(w, "unknown event", http.StatusBadRequest)
		return
	}
	var c *keyCalls
	status := http.StatusOK
	s.locked(func() {
		c = s.of(step, key)
		if c.open++; c.open > 1 {
			c.overlaps++
		}
		if step == "b" && key%3 == 0 && s.refusal != 0 {
			status = s.refusal
			s.refused++
		}
		// A dead letter does not hold up its key.
		if n > c.newest+1 && status != http.StatusBadRequest {
			c.early = append(c.early, n)
		}
		if status != http.StatusOK {
			return
		}
		if step == "c" && n > c.newest {
			s.finished++
		}
		c.accepted, c.newest = append(c.accepted, n), max(c.newest, n)
		for _, name := range []string{"Ce-Specversion", "Ce-Source", "Ce-Type", "Ce-Id"} {
			w.Header().Set(name, r.Header.Get(name))
		}
		if s.copyKey {
			w.Header().Set("Ce-Partitionkey", strconv.Itoa(key))
		}
	})
	time.Sleep(rand.N(20 * time.Millisecond)) // long enough for a kill to hit calls, and uneven enough for events to overtake
	s.locked(func() { c.open-- })
	w.WriteHeader(status)
	fmt.Fprint(w, "data")
}

func (s *orderedSteps) unfinished(key int) (n int) {
	s.locked(func() { n = s.posted[key] - s.of("c", key).newest })
	return n
}

// missing returns an error while a posted event has not reached every lasting step.
func (s *orderedSteps) missing() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, newest := range s.posted {
		for _, step := range lastingSteps {
			if c := s.of(step, key); c.newest < newest {
				return fmt.Errorf("step %s has %v of key %d, want up to %d", step, c.accepted, key, newest)
			}
		}
	}
	return nil
}

// breaches lists where the calls broke the promise, and forgets the calls.
func (s *orderedSteps) breaches(promise orderPromise) (found []string, repeats int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for at, c := range s.calls {
		breach := func(what string) {
			found = append(found, fmt.Sprintf("step %s, key %d: %s: %v", at.step, at.key, what, c.accepted))
		}
		if !slices.Contains(lastingSteps, at.step) { // such a step gets only some of a key's events
			if promise == onceEach && !slices.IsSorted(c.accepted) {
				breach("out of order")
			}
			continue
		}
		repeats += len(c.accepted) - c.newest
		switch {
		case len(c.early) > 0:
			breach(fmt.Sprint(c.early, " came too early"))
		case promise >= endsOnNewest && c.newest > 0 && c.accepted[len(c.accepted)-1] != c.newest:
			breach("ended on an old event")
		case promise >= onceEach && len(c.accepted) != c.newest:
			breach("repeated")
		case promise >= onceEach && c.overlaps > 0:
			breach("calls overlapped")
		}
	}
	clear(s.calls)
	clear(s.posted)
	slices.Sort(found)
	return found, repeats
}
