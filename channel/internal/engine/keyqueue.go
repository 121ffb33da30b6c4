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

// On an ordered subscription, events with the same key must be delivered in order. Events that have to wait go to a separate log, the side
// log, where they can get out of order. This file tracks their correct order.

// keyQueues holds, for each key of an ordered subscription, the sequence numbers of its waiting events. The lowest number goes first.
type keyQueues struct {
	term   uint64        // the leadership term in which the queues are valid
	since  time.Time     // when the queues were created
	known  atomic.Bool   // true once every event in the side log is in a queue
	sooner chan struct{} // signals that earliest has decreased; capacity 1
	moved  atomic.Int64  // records requeued during the current scan
	done   atomic.Int64  // events that left their queues during the current scan
	side   sideState

	scanning      atomic.Bool
	gaveWay       atomic.Bool // a key's turn has ended during the current scan
	requeueFailed atomic.Bool // the latest write failed, so each key requeues one event at a time
	// used is set until the side log is found empty. A write that seemed to fail can leave a copy of an event there. The reader must drop
	// the copy while these queues still know that the event is done.
	used atomic.Bool

	mu        sync.Mutex
	label     string // marks the records that this process has stored
	seed      maphash.Seed
	keys      map[uint64]keyQueue // keyed by the key's hash; colliding keys share a queue
	last      uint64              // the highest sequence number so far
	lastAhead uint64              // the highest sequence number below aheadBelow
	events    int
	hurried   bool  // true if hurry has requested an extra scan
	earliest  int64 // a lower bound on the queues' due times, in Unix nanoseconds
}

type keyQueue struct {
	numbers []uint64 // sequence numbers, ascending
	due     int64    // when the key's first event is due; Unix nanoseconds
	missed  int      // the number of side log scans that did not find the first event
	// The event that must go next may lie behind other events of its key in the side log. To reach it, the reader moves those to the end of
	// the log. seeking is when that search began, or 0.
	//
	// New events of the key would prolong the searches, so they wait in memory during a search and until closedUntil. Both fields are Unix
	// nanoseconds.
	seeking, closedUntil int64
	turnUntil            int64 // see givesWay; Unix nanoseconds
}

// neverDue is the due time of an event that is in flight.
const neverDue = math.MaxInt64

// maxMissed is how many scans of the log of waiting events may fail in a row to find a due event. After that, the queues are rebuilt from
// the log. A few misses are normal: the event may still be being written, or lie beyond the end of the scan.
const maxMissed = 16

// newKeyQueues returns empty queues that are valid for one leadership term. label is a unique string that this process puts in the records
// it writes, to recognize them later. Pass known=true if no events are waiting, so that there is nothing to load.
func newKeyQueues(term uint64, label string, known bool) *keyQueues {
	l := &keyQueues{
		term: term, label: label, since: time.Now(), sooner: make(chan struct{}, 1),
		seed: maphash.MakeSeed(), keys: make(map[uint64]keyQueue), earliest: neverDue,
		side: sideState{turn: make(chan struct{}, 1), unread: map[backend.Incarnation]uint64{}, acks: map[string]sentAck{}},
	}
	l.known.Store(known)
	return l
}

// numberHeader is on the waiting events of an ordered subscription, and holds "number;label". Events with the same key are delivered in the
// order of their numbers. The label identifies the process that wrote the record.
const numberHeader = "sidestep-number"

// These mark a dead letter that an operator has resent to an ordered subscription. redrivenLabel ends the numberHeader, and tells the
// leader to add the record to its key's queue. The label is lost when the leader rewrites the record, so redrivenHeader is the lasting
// mark.
const redrivenHeader, redrivenLabel = "sidestep-redriven", ";redriven"

func (l *keyQueues) header(number uint64) backend.Header {
	l.mu.Lock()
	defer l.mu.Unlock()
	return backend.Header{Name: numberHeader, Value: strconv.FormatUint(number, 10) + ";" + l.label}
}

// enter adds a waiting record to its key's queue, and returns its sequence number. Records that this process wrote are already in their
// queues. For those, enter changes nothing and returns own=true.
func (l *keyQueues) enter(r *backend.Record) (number uint64, own bool) {
	text, label, _ := strings.Cut(flow.HeaderValue(r, numberHeader), ";")
	number, _ = strconv.ParseUint(text, 10, 64) // 0 if the header is missing
	l.mu.Lock()
	own = label == l.label
	l.mu.Unlock()
	if own {
		return number, true
	}
	return l.put(r.Key, number, flow.Due(r)), false
}

// relabel makes this process treat the records that it has written so far as another process's. That restarts the scan that loads the
// queues, because the scan ends at the first record of our own.
func (l *keyQueues) relabel(label string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.label = label
}

// put queues an event or updates its due time, and returns its sequence number. Pass 0 as number to append a new event.
func (l *keyQueues) put(key string, number uint64, due time.Time) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if number == 0 {
		number = l.next()
	}
	if l.last = max(l.last, number); number < aheadBelow {
		l.lastAhead = max(l.lastAhead, number)
	}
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
			at.due, at.seeking = due.UnixNano(), 0
		}
		l.expect(at.due)
	}
	l.keys[k] = at
	return number
}

// next returns a new sequence number. It is based on the clock, so that different processes do not pick the same number. It is always even,
// so that it cannot collide with a concurrent redrive, which uses odd numbers.
func (l *keyQueues) next() uint64 { return max(l.last+2, uint64(time.Now().UnixNano())) &^ 1 }

// An event that a flow edit moves back to its Sequence's first log must go before newly posted events. So it gets a sequence number below
// aheadBelow: the Unix time in microseconds. Ordinary events are numbered in nanoseconds, which is always above.
const aheadBelow = 1 << 56

// nextAhead returns a sequence number for an event that jumps the queue. It sorts before all ordinary sequence numbers.
func (l *keyQueues) nextAhead() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.lastAhead+1, uint64(time.Now().UnixMicro()))
}

// has reports whether a key has a queue.
func (l *keyQueues) has(key string) bool {
	_, ok := l.of(key)
	return ok
}

func (l *keyQueues) isQueued(key string, number uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, there := slices.BinarySearch(l.keys[maphash.String(l.seed, key)].numbers, number)
	return there
}

// of returns a shallow copy of a key's queue, if there is one. Do not read its numbers slice, which is guarded by l.mu.
func (l *keyQueues) of(key string) (keyQueue, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	at, ok := l.keys[maphash.String(l.seed, key)]
	return at, ok
}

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

// hurry requests another scan of the waiting events even if none is due, so that the events of cancelled runs are removed promptly.
func (l *keyQueues) hurry() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hurried = true
	l.expect(0)
}

// beginScan resets the per-scan state before a full scan of the side log.
func (l *keyQueues) beginScan() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hurried = false
	l.moved.Store(0)
	l.done.Store(0)
	l.gaveWay.Store(false)
	l.scanning.Store(true)
}

// follow appends a new event to its key's queue and returns its sequence number, or 0 if the key has no queue.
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

// keyRank is an event's position in its key's queue.
type keyRank uint8

const (
	rankBehind keyRank = iota
	rankFirst
	rankDone // no longer queued: the record is a duplicate of a finished event
)

// rankOf returns an event's position in its queue. If the event is first and due, rankOf also marks it as in flight.
func (l *keyQueues) rankOf(key string, number uint64) keyRank {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := maphash.String(l.seed, key)
	at := l.keys[k]
	i, there := slices.BinarySearch(at.numbers, number)
	now := time.Now().UnixNano()
	switch {
	case !there:
		return rankDone
	case i > 0 || !l.known.Load() || at.due > now:
		if at.due == 0 && at.seeking == 0 {
			at.seeking = now
			l.keys[k] = at
		}
		return rankBehind
	}
	if at.seeking != 0 { // Stay closed for as long again as the search took. The queue thus opens if calls take longer than searches.
		at.closedUntil = max(at.closedUntil, now) + now - at.seeking
		at.turnUntil = now + max(int64(minTurn), turnsPerSearch*(now-at.seeking))
	}
	at.due, at.missed, at.seeking = neverDue, 0, 0
	l.keys[k] = at
	return rankFirst
}

// retry makes the first event of a key due again, after its task ended without an ack.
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

// takeFirst helps to empty the log of waiting events in order, before a downgrade to an older release. If r is the next event of its key,
// takeFirst dequeues it and returns true. Otherwise the caller must append r to the same log again; takeFirst prepares it for that.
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

// survey recomputes the earliest due time after a scan of the side log. Pass the scan's start time. It returns true if a queued event seems
// to be lost, because more than maxMissed scans have failed to find it since it became due.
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

// left returns how many events are queued, and when the next is due. The time is neverDue if all keys have an event in flight.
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
