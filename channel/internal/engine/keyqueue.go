package engine

import (
	"hash/maphash"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// This file knows in which order the waiting events of each key go on, whatever their order in the side log.

// keyQueues has a queue for each key of an ordered subscription that has events waiting. It has only
// their numbers: the event with the lowest one is the first of its key.
type keyQueues struct {
	term   uint64        // of the subscription to the channel's log
	since  time.Time     // when the queues were made
	known  atomic.Bool   // all events are in queues
	sooner chan struct{} // capacity 1: an event may be due earlier than left said
	moved  atomic.Int64  // records that were stored anew

	mu       sync.Mutex
	label    string // is on the records that this process has stored
	seed     maphash.Seed
	keys     map[uint64]keyQueue // by the hash of the key: two with the same hash wait for each other
	last     uint64              // no number is higher
	events   int
	hurried  bool  // see hurry
	earliest int64 // no first event is due before; Unix nanoseconds
}

type keyQueue struct {
	numbers []uint64 // in order
	due     int64    // when the key's first event is due; Unix nanoseconds
	missed  int      // how often the side log was read without meeting it
}

// neverDue is the due time of an event that is under way.
const neverDue = math.MaxInt64

// maxMissed is how often in a row the side log may be read without an event that is due: it may still
// be being stored, or stand behind the records that were counted.
const maxMissed = 16

// newKeyQueues returns empty queues for a term of the leader. label goes on the records that this process stores; known says
// that the side log is empty.
func newKeyQueues(term uint64, label string, known bool) *keyQueues {
	l := &keyQueues{
		term: term, label: label, since: time.Now(), sooner: make(chan struct{}, 1),
		seed: maphash.MakeSeed(), keys: make(map[uint64]keyQueue), earliest: neverDue,
	}
	l.known.Store(known)
	return l
}

// numberHeader has an event's number, and the label of the process that stored it.
const numberHeader = "sidestep-number"

// header returns the header for the record of the event with a number.
func (l *keyQueues) header(number uint64) backend.Header {
	l.mu.Lock()
	defer l.mu.Unlock()
	return backend.Header{Name: numberHeader, Value: strconv.FormatUint(number, 10) + ";" + l.label}
}

// enter returns the number of an event that was read, and whether this process has stored it.
// Events that other processes stored are put into their queues.
func (l *keyQueues) enter(r *backend.Record) (number uint64, own bool) {
	text, label, _ := strings.Cut(flow.HeaderValue(r, numberHeader), ";")
	number, _ = strconv.ParseUint(text, 10, 64) // 0 if it has none
	l.mu.Lock()
	own = label == l.label
	l.mu.Unlock()
	if own {
		return number, true
	}
	return l.put(r.Key, number, flow.Due(r)), false
}

// relabel makes all records count as stored by others.
func (l *keyQueues) relabel(label string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.label = label
}

// put notes when an event is due, and returns its number. The number 0 means a new event, which
// becomes the last of its key.
func (l *keyQueues) put(key string, number uint64, due time.Time) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if number == 0 {
		number = l.next()
	}
	l.last = max(l.last, number)
	k := maphash.String(l.seed, key)
	at := l.keys[k]
	i, there := slices.BinarySearch(at.numbers, number)
	if !there {
		at.numbers = slices.Insert(at.numbers, i, number)
		l.events++
	}
	if i == 0 {
		at.due = 0
		if !due.IsZero() {
			at.due = due.UnixNano()
		}
		l.expect(at.due)
	}
	l.keys[k] = at
	return number
}

// next returns a new number. It is made of the time so that no two processes give the same one.
func (l *keyQueues) next() uint64 { return max(l.last+1, uint64(time.Now().UnixNano())) }

func (l *keyQueues) expect(due int64) {
	if due >= l.earliest {
		return
	}
	l.earliest = due
	select {
	case l.sooner <- struct{}{}:
	default:
	}
}

// hurry has the side log be read once more, although no event may be due: some may not have to wait for their time.
func (l *keyQueues) hurry() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hurried = true
	l.expect(0)
}

// beginReading is called when a reading of the whole side log begins.
func (l *keyQueues) beginReading() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hurried = false
	l.moved.Store(0)
}

// follow appends a new event to its key's queue, and returns its number. It returns 0 if the key
// has no queue.
func (l *keyQueues) follow(key string) (number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := maphash.String(l.seed, key)
	at, ok := l.keys[k]
	if !ok {
		return 0
	}
	l.last = l.next()
	at.numbers = append(at.numbers, l.last)
	l.events++
	l.keys[k] = at
	return l.last
}

// keyRank is the position in its key's queue of an event that was read.
type keyRank uint8

// The positions of an event.
const (
	rankBehind keyRank = iota
	rankFirst
	rankDone // this is another copy
)

// rankOf returns an event's position. The first event of a key, if it is due, counts as under way from then on.
func (l *keyQueues) rankOf(key string, number uint64) keyRank {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := maphash.String(l.seed, key)
	at := l.keys[k]
	i, there := slices.BinarySearch(at.numbers, number)
	switch {
	case !there:
		return rankDone
	case i > 0 || !l.known.Load() || at.due > time.Now().UnixNano():
		return rankBehind
	}
	at.due, at.missed = neverDue, 0
	l.keys[k] = at
	return rankFirst
}

// retry makes an event due whose task has left it unsettled.
func (l *keyQueues) retry(key string, number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := maphash.String(l.seed, key)
	if at := l.keys[k]; len(at.numbers) > 0 && at.numbers[0] == number {
		at.due = 0
		l.keys[k] = at
		l.expect(0)
	}
}

// remove forgets an event that is done, or was not stored after all.
func (l *keyQueues) remove(key string, number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := maphash.String(l.seed, key)
	at := l.keys[k]
	i, there := slices.BinarySearch(at.numbers, number)
	if !there {
		return
	}
	l.events--
	if len(at.numbers) == 1 {
		delete(l.keys, k)
		return
	}
	if i == 0 {
		at.numbers, at.due, at.missed = at.numbers[1:], 0, 0
		l.expect(0)
	} else {
		at.numbers = slices.Delete(at.numbers, i, i+1)
	}
	l.keys[k] = at
}

// takeFirst removes an event that was read from its queue if it is the first of its key. Otherwise it
// prepares the record for being stored anew.
func (l *keyQueues) takeFirst(r *backend.Record) bool {
	number, _ := l.enter(r)
	l.mu.Lock()
	at := l.keys[maphash.String(l.seed, r.Key)]
	l.mu.Unlock()
	if l.known.Load() && (len(at.numbers) == 0 || number <= at.numbers[0]) {
		l.remove(r.Key, number)
		return true
	}
	r.Header = slices.DeleteFunc(r.Header, func(h backend.Header) bool { return h.Name == numberHeader })
	r.Header = append(r.Header, l.header(number))
	r.Dedup = ""
	return false
}

// survey finds out again when the first event is due. It is called after the side log was read once
// through since a time, and reports whether an event is missing that was due then.
func (l *keyQueues) survey(since time.Time) (missing bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.earliest = neverDue
	for k, at := range l.keys {
		l.earliest = min(l.earliest, at.due)
		if at.due <= since.UnixNano() {
			at.missed++
			l.keys[k] = at
			missing = missing || at.missed > maxMissed
		}
	}
	return missing
}

// left returns how many events there are, and when the first is due: neverDue if the first event of
// every key is under way.
func (l *keyQueues) left() (events int, due int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.events == 0 {
		l.earliest, l.hurried = neverDue, false
	}
	if l.hurried {
		return l.events, 0
	}
	return l.events, l.earliest
}
