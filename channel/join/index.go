package join

import (
	"container/heap"
	"iter"
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Limits per join. A part that exceeds them, or the process-wide limit in Room, is rejected with the reason Full.
const (
	MaxParts       = 5_000_000
	MaxPartsPerKey = 256
)

const (
	// Consumed parts are remembered, within these limits on age and number, so that duplicates can be recognised.
	rememberFor   = 10 * time.Minute
	maxRemembered = 250_000
	// grace extends a deadline that passed while no process was running the join. The missing events may have arrived in time, and the
	// broker needs a moment to redeliver them.
	grace = 15 * time.Second
)

// Reason is why a wait ends.
type Reason uint8

// The values of Reason.
const (
	Complete Reason = iota
	TimedOut
	Late     // the parts arrived after their join had ended
	Full     // the join is at capacity
	Released // an operator let the join proceed with the parts so far
	Dropped  // an operator dropped the parts
	Edited   // a change to the flow removed this join, or the step that was to answer
)

func (r Reason) String() string {
	return [...]string{"complete", "timed-out", "late", "full", "released", "dropped", "edited"}[r]
}

// tick is a compact timestamp: eighths of a second since the index was created, starting at 1.
type tick uint32

const tickLength = time.Second / 8

type ref struct {
	key Key
	id  ID
}

type endedAt struct {
	ref
	at int64
}

// index tracks the waiting parts and the recently consumed ones. It takes no locks, does no I/O and never reads the clock.
type index struct {
	nodes
	share share
	dues  dues
	epoch time.Time // the time of tick 0
	// cached holds the records of parts whose position in the journal is not known yet.
	cached map[handle]*backend.Record
	leases map[Key]*Claim
	byHand map[Key]Reason

	listeners listeners
	watches   map[Key]*Watch

	// ended is the set of recently consumed parts. A part's value is true once its "consumed" record has been read from the journal.
	ended map[ref]bool
	order []endedAt // the recently consumed parts, oldest first
	ends  uint64    // total number of parts ever added to index.order
	// unmarked lists the parts for which Trim must write another "consumed" marker. For these, the journal reads: part, marker, duplicate
	// of the part. Once the first two are trimmed, a restarted process would take the duplicate for a new part.
	unmarked map[ref]struct{}
}

func newIndex(now time.Time, s share) *index {
	x := &index{
		epoch: now.Round(0), cached: make(map[handle]*backend.Record), leases: make(map[Key]*Claim), byHand: make(map[Key]Reason),
		ended: make(map[ref]bool), unmarked: make(map[ref]struct{}), share: s, watches: make(map[Key]*Watch),
	}
	x.dues.nodes = &x.nodes
	return x
}

func (x *index) tickAfter(t time.Time) tick {
	return tick(min(max(0, t.Sub(x.epoch)/tickLength)+1, math.MaxUint32))
}

func (x *index) timeOf(t tick) time.Time { return x.epoch.Add(time.Duration(t) * tickLength) }

func (x *index) partsOf(k Key) iter.Seq2[handle, *node] {
	return func(yield func(handle, *node) bool) {
		for h := x.first(k); h != 0 && yield(h, x.at(h)); h = x.at(h).next {
		}
	}
}

func (x *index) find(k Key, id ID) handle {
	for h, n := range x.partsOf(k) {
		if n.id == id {
			return h
		}
	}
	return 0
}

func (x *index) waits(k Key) bool { return x.first(k) != 0 && x.leases[k] == nil }

func (x *index) hasEnded(k Key, id ID) bool {
	_, ended := x.ended[ref{k, id}]
	return ended
}

// hasRoom reports whether the capacity limits allow adding p. Two kinds of part are accepted even over the limits:
//   - a part that helps a waiting join to finish, such as a missing event type or another branch of a Parallel
//   - a callback answer, because it cannot be dead-lettered without the event that it answers
func (x *index) hasRoom(p *Part, budget int64) bool {
	var leased []leasedPart
	if c := x.leases[p.Key]; c != nil {
		leased = c.parts
	}
	// Count the key's parts. Skip the leased ones at the front of the list, which are being processed and will soon be gone.
	parts, slotTaken := -len(leased), false
	for _, n := range x.partsOf(p.Key) {
		parts++
		slotTaken = slotTaken || parts > 0 && n.id.Slot() == p.ID.Slot()
	}
	if parts > 0 && !slotTaken || p.ID.once() && x.first(p.Key) != 0 || p.ID == answerID || x.mustTake(p, parts) {
		return true
	}
	return parts < MaxPartsPerKey && x.used < MaxParts && x.share.hasRoom(budget)
}

// isDueAtOnce reports whether a waiting key is ready now, regardless of its deadline.
func (x *index) isDueAtOnce(k Key) bool { return x.waits(k) && x.at(x.first(k)).due == 0 }

func sizeOf(r *backend.Record) uint32 { return uint32(min(int64(r.Size()), math.MaxInt32)) }

// insert returns the node for a part, creating it unless the part is already waiting.
func (x *index) insert(p *Part, size uint32, now time.Time) handle {
	h := x.find(p.Key, p.ID)
	if h == 0 {
		h = x.insertNew(p, size, now)
	}
	// Register the events that the run listens for. Do so even if the run is already in the index, because the list in its newest record
	// replaces the earlier list.
	if p.Role == RunRole {
		x.listen(h, p)
	}
	return h
}

func (x *index) insertNew(p *Part, size uint32, now time.Time) handle {
	due := p.Deadline
	if due.Before(now) {
		due = now.Add(min(grace, p.Deadline.Sub(p.Since)))
	}
	n := node{id: p.ID, key: p.Key, size: packedSize(size), deadline: x.tickAfter(due)}
	if p.IsLimited() {
		n.size |= limitedBit
	}
	h := x.add(n)
	x.link(h)
	if p.Role == RunRole {
		x.endWatch(p.Key)
	} else if w := x.watches[p.Key]; w != nil && len(w.arrived) == 0 {
		w.arrived <- struct{}{}
	}
	x.share.count(x.used, len(x.order))
	return h
}

// link adds a node to the list of its key.
func (x *index) link(h handle) {
	n := x.at(h)
	first := n
	if other := x.first(n.key); other == 0 {
		n.due = n.deadline
		x.addKey(h)
		heap.Push(&x.dues, h)
	} else {
		first = x.at(other)
		last := first
		for last.next != 0 {
			last = x.at(last.next)
		}
		last.next, first.due = h, min(first.due, n.deadline)
	}
	if x.reason(n.key) != TimedOut {
		first.due = 0
	}
	if first.at != leased {
		heap.Fix(&x.dues, int(first.at))
	}
}

// reason returns why the wait of a key would end now.
func (x *index) reason(k Key) Reason {
	if r, ok := x.byHand[k]; ok {
		return r
	}
	id := x.at(x.first(k)).id
	if id.once() && x.hasEnded(k, closed) {
		return Late
	}
	var slots uint64
	for _, n := range x.partsOf(k) {
		slots |= 1 << n.id.Slot()
	}
	if bits.OnesCount64(slots) >= id.Slots() || x.listeners.first[k] != nil {
		return Complete
	}
	return TimedOut
}

// Claim is a lease on a key: the exclusive right to end the key's wait, using the parts that have arrived. The holder must call
// Journal.Finish or Journal.Release.
type Claim struct {
	Key    Key
	Reason Reason
	parts  []leasedPart
	taken  bool // see Journal.Take
}

// has reports whether c, which may be nil, includes a part.
func (c *Claim) has(id ID) bool {
	return c != nil && slices.ContainsFunc(c.parts, func(p leasedPart) bool { return p.id == id })
}

// leasedPart is one part of a Claim. Journal.mu guards position and record.
type leasedPart struct {
	id       ID
	size     uint32
	position uint64
	record   *backend.Record // if nil, the record is read from the journal
}

// snapshot lists a key's parts for reading. Although the result is a Claim, it grants no exclusive right, and the key keeps waiting.
func (x *index) snapshot(k Key) *Claim {
	c := &Claim{Key: k, Reason: x.reason(k)}
	for h, n := range x.partsOf(k) {
		c.parts = append(c.parts, leasedPart{n.id, n.size.bytes(), n.position, x.cached[h]})
	}
	return c
}

func (x *index) lease(k Key) *Claim {
	x.leases[k] = x.snapshot(k)
	heap.Remove(&x.dues, int(x.at(x.first(k)).at))
	return x.leases[k]
}

// release puts a leased key back to waiting. It does nothing if the lease has already ended.
func (x *index) release(c *Claim) {
	if x.leases[c.Key] == c {
		delete(x.leases, c.Key)
		heap.Push(&x.dues, x.first(c.Key))
	}
}

// isDue reports whether any key is ready or past its deadline.
func (x *index) isDue(now time.Time) bool {
	return x.dues.Len() > 0 && x.dues.due(0) < x.tickAfter(now)
}

// endByHand makes a key due immediately. It returns false for a key that is not waiting, and for an event throttled by a limit.
func (x *index) endByHand(k Key, r Reason) bool {
	if !x.waits(k) || x.find(k, limitedID) != 0 {
		return false
	}
	first := x.at(x.first(k))
	x.byHand[k], first.due = r, 0
	heap.Fix(&x.dues, int(first.at))
	return true
}

// end removes the given parts from key k, and remembers them as consumed. The key's other parts keep waiting. "seen" says whether we have
// read the journal record that marks them as consumed, as opposed to having only written it.
func (x *index) end(k Key, ids []ID, seen bool, now time.Time) {
	for _, id := range ids {
		r := ref{k, id}
		was, known := x.ended[r]
		if x.ended[r] = was || seen; !known {
			x.order = append(x.order, endedAt{r, now.UnixMilli()})
			x.ends++
		}
		if seen {
			delete(x.unmarked, r)
		}
	}
	defer x.forget(now)
	if slices.ContainsFunc(ids, func(id ID) bool { return x.find(k, id) != 0 }) {
		// A run that was woken keeps its lease while it consumes later signals.
		c := x.leases[k]
		if x.relink(k, ids); c != nil && x.first(k) != 0 && !slices.ContainsFunc(ids, c.has) {
			x.leases[k] = c
			heap.Remove(&x.dues, int(x.at(x.first(k)).at))
		}
	}
}

// relink removes some parts of key k, ends its lease, and works out from the other parts when the key is due.
func (x *index) relink(k Key, without []ID) {
	next := x.first(k)
	if at := x.at(next).at; at != leased {
		heap.Remove(&x.dues, int(at))
	}
	x.removeKey(k)
	delete(x.leases, k)
	delete(x.byHand, k)
	for next != 0 {
		h, n := next, x.at(next)
		if next, n.next = n.next, 0; slices.Contains(without, n.id) {
			delete(x.cached, h)
			x.stopListening(h)
			x.remove(h)
		} else {
			x.link(h)
		}
	}
}

// forget drops the oldest consumed parts, to stay within the limits on age and number.
func (x *index) forget(now time.Time) {
	limit := x.share.mayRemember()
	for old := now.Add(-rememberFor).UnixMilli(); len(x.order) > limit || len(x.order) > 0 && x.order[0].at < old; {
		delete(x.ended, x.order[0].ref)
		x.order = x.order[1:]
	}
	x.share.count(x.used, len(x.order))
}

// see applies the next journal record to the index.
func (x *index) see(d *backend.Delivery, now time.Time) {
	if k, ids, ok := parseMarker(&d.Record); ok {
		x.end(k, ids, true, now)
		return
	}
	p, ok := PartOf(&d.Record)
	if !ok {
		return
	}
	switch markSeen, ended := x.ended[ref{p.Key, p.ID}]; {
	case markSeen:
		x.unmarked[ref{p.Key, p.ID}] = struct{}{}
	case !ended:
		h := x.insert(&p, sizeOf(&d.Record), now)
		x.at(h).position = d.Offset + 1
		delete(x.cached, h)
		// Free the lease's cached copy of the record too. That memory is not charged to the budget, and a lease can last long.
		if c := x.leases[p.Key]; c != nil {
			if i := slices.IndexFunc(c.parts, func(of leasedPart) bool { return of.id == p.ID }); i >= 0 {
				c.parts[i].position, c.parts[i].record = d.Offset+1, nil
			}
		}
	}
}
