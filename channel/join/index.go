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

// Limits of one join. A part beyond them, or beyond the Room of its process, does not wait: see Full.
const (
	MaxParts       = 5_000_000
	MaxPartsPerKey = 256
)

const (
	// Parts that have gone on are remembered for so long, and so many of them, to recognise a part
	// that comes again.
	rememberFor  = 10 * time.Minute
	rememberMost = 250_000
	// grace is how long a part still waits whose deadline passed while nobody led the join: the other parts may
	// be on their way, in records that the broker has yet to deliver again.
	grace = 15 * time.Second
)

// Reason is why a wait ends.
type Reason uint8

// The reasons.
const (
	Complete Reason = iota
	TimedOut
	Late     // the parts came after their whole had gone on
	Full     // the join has no room for the part
	Released // by hand: the parts that have come go on
	Dropped  // by hand
	Edited   // the Trigger or Parallel no longer joins these parts, or the step that was to answer is removed
)

func (r Reason) String() string {
	return [...]string{"complete", "timed-out", "late", "full", "released", "dropped", "edited"}[r]
}

// tick is a time in few bytes: eighths of a second since an index was made, from 1 on.
type tick uint32

const tickLength = time.Second / 8

// ref names a part.
type ref struct {
	key Key
	id  ID
}

type endedAt struct {
	ref
	at int64
}

// index has the parts that wait, and the parts that have gone on lately. It has no lock, does no
// I/O and reads no clock.
type index struct {
	nodes
	share share
	dues  dues
	epoch time.Time // of ticks
	// cached has the records of parts that cannot be read by their position yet.
	cached map[handle]*backend.Record
	leases map[Key]*Claim
	byHand map[Key]Reason

	listeners listeners

	// ended tells for each part that has gone on whether its mark has been seen in the journal.
	ended map[ref]bool
	order []endedAt // of ended, the oldest first
	ends  uint64    // how many parts were added to order
	// unmarked are parts that have gone on, and have a record behind their last mark. The journal is settled from
	// its front, so they need another mark: without it they would wait again after a restart.
	unmarked map[ref]struct{}
}

func newIndex(now time.Time, s share) *index {
	x := &index{
		epoch: now.Round(0), cached: make(map[handle]*backend.Record), leases: make(map[Key]*Claim), byHand: make(map[Key]Reason),
		ended: make(map[ref]bool), unmarked: make(map[ref]struct{}), share: s,
	}
	x.dues.nodes = &x.nodes
	return x
}

// tickAfter returns the first tick after t.
func (x *index) tickAfter(t time.Time) tick {
	return tick(min(max(0, t.Sub(x.epoch)/tickLength)+1, math.MaxUint32))
}

func (x *index) timeOf(t tick) time.Time { return x.epoch.Add(time.Duration(t) * tickLength) }

// partsOf returns the nodes of a key.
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

// waits reports whether a key has parts, and is not leased.
func (x *index) waits(k Key) bool { return x.first(k) != 0 && x.leases[k] == nil }

func (x *index) hasEnded(k Key, id ID) bool {
	_, ended := x.ended[ref{k, id}]
	return ended
}

// hasRoom reports whether one more part may wait. A key that waits always takes a part for an empty slot, and a key that
// is used once has few parts: these parts make room. A late answer cannot be a dead letter without its event.
func (x *index) hasRoom(p *Part, budget int64) bool {
	var leased []leasedPart
	if c := x.leases[p.Key]; c != nil {
		leased = c.parts
	}
	// The parts of a lease are the first of their key, and are going on.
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

// isDueAtOnce reports whether a key waits, and need not wait for its deadline.
func (x *index) isDueAtOnce(k Key) bool { return x.waits(k) && x.at(x.first(k)).due == 0 }

func sizeOf(r *backend.Record) uint32 { return uint32(min(int64(r.Size()), math.MaxUint32)) }

// insert returns the node of a part, which is new unless the part waits already.
func (x *index) insert(p *Part, size uint32, now time.Time) handle {
	h := x.find(p.Key, p.ID)
	if h == 0 {
		h = x.insertNew(p, size, now)
	}
	if p.Role == RunRole { // the later of two copies is read
		x.listen(h, p)
	}
	return h
}

func (x *index) insertNew(p *Part, size uint32, now time.Time) handle {
	due := p.Deadline
	if due.Before(now) {
		due = now.Add(min(grace, p.Deadline.Sub(p.Since)))
	}
	h := x.add(node{id: p.ID, key: p.Key, size: size, due: x.tickAfter(due), limited: p.IsLimited()})
	x.link(h)
	x.share.count(x.used, len(x.order))
	return h
}

// link adds a node to the list of its key.
func (x *index) link(h handle) {
	n := x.at(h)
	first := n
	if other := x.first(n.key); other == 0 {
		x.addKey(h)
		heap.Push(&x.dues, h)
	} else {
		first = x.at(other)
		last := first
		for last.next != 0 {
			last = x.at(last.next)
		}
		last.next, first.due = h, min(first.due, n.due)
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

// Claim is the right to end the wait of a key, with the parts that have come. Its holder calls
// Journal.Finish or Journal.Release.
type Claim struct {
	Key    Key
	Reason Reason
	parts  []leasedPart
	taken  bool // see Journal.Take
}

// leasedPart is a part of a Claim. The lock of the Journal guards place and record.
type leasedPart struct {
	id     ID
	size   uint32
	place  uint64
	record *backend.Record // nil: it is read from its place
}

// snapshot returns the parts of a key that waits as a Claim that gives no right.
func (x *index) snapshot(k Key) *Claim {
	c := &Claim{Key: k, Reason: x.reason(k)}
	for h, n := range x.partsOf(k) {
		c.parts = append(c.parts, leasedPart{n.id, n.size, n.place, x.cached[h]})
	}
	return c
}

func (x *index) lease(k Key) *Claim {
	x.leases[k] = x.snapshot(k)
	heap.Remove(&x.dues, int(x.at(x.first(k)).at))
	return x.leases[k]
}

// release lets the parts of a lease wait again, unless a mark has ended some of them meanwhile.
func (x *index) release(c *Claim) {
	if x.leases[c.Key] == c {
		delete(x.leases, c.Key)
		heap.Push(&x.dues, x.first(c.Key))
	}
}

// isDue reports whether the wait of some key is to end.
func (x *index) isDue(now time.Time) bool {
	return x.dues.Len() > 0 && x.dues.due(0) < x.tickAfter(now)
}

// endByHand makes a key due at once. It reports false if the key does not wait, or only for the limit of a step.
func (x *index) endByHand(k Key, r Reason) bool {
	if !x.waits(k) || x.find(k, limitedID) != 0 {
		return false
	}
	first := x.at(x.first(k))
	x.byHand[k], first.due = r, 0
	heap.Fix(&x.dues, int(first.at))
	return true
}

// end removes the parts that a mark names. The other parts of the key wait on. seen tells whether the mark was read
// from the journal.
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
	if !slices.ContainsFunc(ids, func(id ID) bool { return x.find(k, id) != 0 }) {
		return
	}
	next := x.first(k)
	if at := x.at(next).at; at != leased {
		heap.Remove(&x.dues, int(at))
	}
	x.removeKey(k)
	delete(x.leases, k)
	delete(x.byHand, k)
	for next != 0 {
		h, n := next, x.at(next)
		if next, n.next = n.next, 0; slices.Contains(ids, n.id) {
			delete(x.cached, h)
			x.stopListening(h)
			x.remove(h)
		} else {
			x.link(h)
		}
	}
}

// forget drops the oldest of the parts that have gone on.
func (x *index) forget(now time.Time) {
	most := x.share.mayRemember()
	for old := now.Add(-rememberFor).UnixMilli(); len(x.order) > most || len(x.order) > 0 && x.order[0].at < old; {
		delete(x.ended, x.order[0].ref)
		x.order = x.order[1:]
	}
	x.share.count(x.used, len(x.order))
}

// see takes note of the next record of the journal.
func (x *index) see(d *backend.Delivery, now time.Time) {
	if k, ids, ok := parseMark(&d.Record); ok {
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
		x.at(h).place = d.Offset + 1
		delete(x.cached, h)
		if c := x.leases[p.Key]; c != nil { // a lease may wait for the budget, and has none for cached records
			if i := slices.IndexFunc(c.parts, func(of leasedPart) bool { return of.id == p.ID }); i >= 0 {
				c.parts[i].place, c.parts[i].record = d.Offset+1, nil
			}
		}
	}
}
