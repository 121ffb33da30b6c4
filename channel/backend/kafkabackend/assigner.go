package kafkabackend

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// assigner hands out a log's records to the members of a group. Only the group's leader has
// one.
//
//	fetcher --> cursor (partition 0): tracker, buffer --\      /--> member of this process
//	fetcher --> cursor (partition 1): tracker, buffer ---+----+---> member of this process
//	                                     ^    |           \    \--> member of another process (gets only the offsets,
//	                                acks-/    \--> commits             through the coordination topic)
//
// Consumers in this process are preferred, because reaching the others takes a message through Kafka. All records of an Ordered log go to
// one consumer, until that consumer leaves or another process becomes the leader. localGroup.mu guards all fields.
type assigner struct {
	group *localGroup
	stage stage
	owner recipient // the one member that gets the records of an Ordered log
	term  uint64    // the value for backend.Leader.Term; changes whenever owner does

	reports []report   // other processes' lists of unacked records, kept until our offsets are loaded
	early   []recordID // acks kept until the committed offsets are loaded

	cursors    []*cursor
	remotes    map[remoteID]*remote
	buffered   int // bytes in the cursors' buffers
	nextCursor int // round-robin index into cursors

	yielding   bool // no records are assigned: see affinity.go
	yieldBegan time.Time

	leaving           bool // this process is about to leave the group
	dirty, committing bool
	committed         chan struct{} // closed when the commit in flight ends
	waiters           []chan error  // notified once all acks received so far are committed
	// Other processes send us acks as messages in the coordination topic. These fields are offsets in that topic: acksRead marks the last
	// ack message that we have read, and "confirmed" the last ack message that we have reported back as committed.
	acksRead, confirmed int64
	last                time.Time // time of the last commit

	settledBefore map[int32]int64 // acked records per partition at the last check; if unchanged, the group is idle
	saved         time.Time
}

type stage int

const (
	expecting stage = iota // waiting for the other processes to report their unacked records
	loading                // reading the committed positions
	active
	retired
)

type remoteID struct {
	peer   string
	member uint64
}

type report struct {
	from    string
	members []memberReport
}

// remote is a consumer of the group that runs in another process.
type remote struct {
	id     remoteID
	window int
	held   map[recordID]bool
}

// recipient is a consumer that records can be assigned to: a *member in this process, or a *remote in another.
type recipient interface{ capacity() int }

func (r *remote) capacity() int { return r.window - len(r.held) }

func newAssigner(g *localGroup) *assigner {
	return &assigner{group: g, remotes: make(map[remoteID]*remote)}
}

// load reads the committed positions, retrying until it succeeds, and then starts assigning records.
func (a *assigner) load() {
	g := a.group
	b := g.b
	backoff := sleep.Backoff{First: 10 * time.Millisecond, Max: time.Second}
	for {
		leaders, err := b.cluster.Leaders(b.life, g.log.Topic)
		if err == nil {
			var at []position
			if at, err = b.positions(b.life, g.log, g.entry, len(leaders)); err == nil {
				b.peers.mu.Lock()
				defer b.peers.mu.Unlock()
				g.mu.Lock()
				defer g.mu.Unlock()
				if a.stage == loading {
					a.begin(at)
					g.act(0) // a.begin has applied the pending acks; leave the group if nothing else keeps us in it
				}
				return
			}
		}
		if errors.Is(err, backend.ErrNotFound) && b.topicGone(b.life, g.log) {
			b.goroutines.Go(func() { g.end(errTopicGone) })
			return
		}
		if !backoff.Wait(b.life) {
			return
		}
		g.mu.Lock()
		over := a.stage != loading
		g.mu.Unlock()
		if over {
			return
		}
	}
}

var errTopicGone = fmt.Errorf("its topic is gone: %w", backend.ErrLost)

func (a *assigner) begin(at []position) {
	for i, p := range at {
		a.addCursor(int32(i), p)
	}
	a.stage = active
	// Apply the acks that arrived during startup before the reports in which other processes list their unacked records. A report may list
	// a record that was acked afterwards. In the opposite order, we would count that record against its consumer forever.
	for _, p := range a.early {
		a.settle(p)
	}
	a.early = nil
	for _, r := range a.reports {
		a.admit(r)
	}
	a.reports = nil
	for _, m := range a.group.members {
		for p := range m.held {
			a.hold(p)
		}
	}
	a.dispatch()
	a.update()
	if !a.dirty {
		a.confirm(a.acksRead)
		a.answer(a.takeWaiters(), nil)
	}
}

func (a *assigner) takeWaiters() []chan error {
	w := a.waiters
	a.waiters = nil
	return w
}

func (a *assigner) answer(waiters []chan error, err error) {
	for _, w := range waiters {
		w <- err
	}
}

func (a *assigner) addCursor(index int32, p position) {
	c := &cursor{assigner: a, next: p.prefix, endAtStart: -1}
	c.tracker.base = p.prefix
	for _, o := range p.acked {
		c.tracker.set(o, settled)
	}
	c.reader = &transport.PartitionReader{Partition: transport.Partition{Topic: a.group.log.Topic, Index: index}, Take: c.take}
	a.cursors = append(a.cursors, c)
}

func (a *assigner) cursor(p recordID) *cursor {
	if int(p.partition) < 0 || int(p.partition) >= len(a.cursors) {
		return nil
	}
	return a.cursors[p.partition]
}

// hold marks a record as assigned. A new group leader calls it for records that consumers got from the previous leader, so that it does not
// assign them again. It returns false if the record is already acked, or is too far ahead to track (see spanLimit).
func (a *assigner) hold(p recordID) bool {
	c := a.cursor(p)
	if c == nil || p.offset >= c.tracker.base+spanLimit || c.tracker.of(p.offset) == settled {
		return false
	}
	c.tracker.set(p.offset, held)
	return true
}

// hello handles another process's report of its consumers and their unacked records.
func (a *assigner) hello(from string, members []memberReport) {
	r := report{from, members}
	if a.stage != active {
		a.reports = append(a.reports, r)
		return
	}
	a.admit(r)
	a.dispatch()
}

func (a *assigner) admit(r report) {
	for _, m := range r.members {
		id := remoteID{r.from, m.ID}
		to := a.remotes[id]
		if to == nil {
			to = &remote{id: id, held: make(map[recordID]bool)}
			a.remotes[id] = to
		}
		to.window = remoteWindow(a.group.entry.ID, m.Window)
		for p, offsets := range m.Held {
			for _, o := range offsets {
				if at := (recordID{p, o}); a.hold(at) {
					to.held[at] = true
				}
			}
		}
	}
}

// localJoined starts assigning records to a subscription that this process has just opened.
func (a *assigner) localJoined(*member) {
	if a.stage == active {
		a.dispatch()
		a.update()
	}
}

// localLeft redelivers the unacked records of a subscription that this process has closed.
func (a *assigner) localLeft(m *member) {
	if a.stage != active {
		return
	}
	back := make([]recordID, 0, len(m.held))
	for p := range m.held {
		back = append(back, p)
	}
	m.dropRecords() // releases the member's buffered bytes
	a.redeliver(m, back)
}

// remoteLeft forgets a consumer that another process has closed, and redelivers its unacked records.
func (a *assigner) remoteLeft(id remoteID) {
	for i := range a.reports {
		if r := &a.reports[i]; r.from == id.peer {
			r.members = slices.DeleteFunc(slices.Clone(r.members), func(m memberReport) bool { return m.ID == id.member })
		}
	}
	r := a.remotes[id]
	if r == nil {
		return
	}
	delete(a.remotes, id)
	delete(a.group.grants, r)
	back := make([]recordID, 0, len(r.held))
	for p := range r.held {
		back = append(back, p)
	}
	a.redeliver(r, back)
}

// peerGone forgets all consumers of a process that has left the group, and redelivers their unacked records.
func (a *assigner) peerGone(peer string) {
	a.reports = slices.DeleteFunc(a.reports, func(r report) bool { return r.from == peer })
	for id := range a.remotes {
		if id.peer == peer {
			a.remoteLeft(id)
		}
	}
}

// redeliver makes the given records be fetched again, by rewinding each partition to the earliest of them. The second read skips
// records that are acked or still assigned to a consumer.
func (a *assigner) redeliver(from recipient, records []recordID) {
	for _, p := range records {
		if c := a.cursor(p); c != nil && c.tracker.set(p.offset, again) {
			c.rewind(p.offset)
		}
	}
	for _, c := range a.cursors {
		if a.owner == from {
			c.rewind(c.tracker.base)
		}
	}
	if a.owner == from {
		a.owner = nil
	}
	a.dispatch()
	a.update()
}

// ackLocal records an ack from a consumer in this process.
func (a *assigner) ackLocal(p recordID) {
	if a.stage != active {
		a.early = append(a.early, p)
		return
	}
	a.settle(p)
	a.dispatch()
	a.update()
}

// ackRemote handles an ack message from a consumer in another process. The last argument is that message's offset in the coordination
// topic.
func (a *assigner) ackRemote(id remoteID, offsets map[int32][]int64, at int64) {
	a.acksRead = at
	r := a.remotes[id]
	for index, all := range offsets {
		for _, o := range all {
			p := recordID{index, o}
			if r != nil {
				delete(r.held, p)
			}
			if a.stage != active {
				a.early = append(a.early, p)
			} else {
				a.settle(p)
			}
		}
	}
	if a.stage == active {
		a.dispatch()
		a.update()
		if !a.dirty && !a.committing {
			a.confirm(at) // nothing new to commit, so confirm the acks to their sender at once
		}
	}
}

// confirm tells the other processes that we have committed the acks they sent, up to the given offset of the coordination topic.
func (a *assigner) confirm(upto int64) {
	if upto > a.confirmed && a.stage == active {
		a.confirmed = upto
		a.group.confirm = upto
		a.group.queueFlush()
	}
}

func (a *assigner) settle(p recordID) {
	c := a.cursor(p)
	if c == nil || p.offset > c.tracker.base+spanLimit {
		return
	}
	if c.tracker.set(p.offset, settled) {
		c.markDirty()
	}
}

// dispatch hands out buffered records for as long as a consumer can accept more.
func (a *assigner) dispatch() {
	if a.stage != active || a.leaving || a.yielding || a.buffered == 0 {
		return
	}
	n := len(a.cursors)
	for idle := 0; idle < n; {
		c := a.cursors[a.nextCursor%n]
		if c.assignNext() {
			idle = 0
			continue // stay on this partition until it has nothing to assign
		}
		a.nextCursor++
		idle++
	}
}

// pickRecipient returns the member with the most free capacity, preferring local members. It returns nil if all are full.
func (a *assigner) pickRecipient() recipient {
	var best *member
	most := 0
	for _, m := range a.group.members {
		if n := m.capacity(); n > most {
			best, most = m, n
		}
	}
	if best != nil {
		return best
	}
	var other *remote
	for _, r := range a.remotes {
		if n := r.capacity(); n > most {
			other, most = r, n
		}
	}
	if other != nil {
		return other
	}
	return nil
}

// pickOwner returns the sole consumer that receives the records of an Ordered log, preferring a local consumer. To keep the
// order, it returns nil while any other consumer still has unacked records.
func (a *assigner) pickOwner() recipient {
	members := a.group.members
	if _, away := a.owner.(*remote); a.owner != nil && !(away && len(members) > 0) {
		return a.owner
	}
	var next recipient
	if len(members) > 0 {
		next = members[0]
	}
	for _, r := range a.remotes {
		if next == nil {
			next = r
		}
		if next != recipient(r) && len(r.held) > 0 {
			return nil
		}
	}
	for _, m := range members {
		if next != recipient(m) && len(m.held) > 0 {
			return nil
		}
	}
	if next != nil {
		a.owner, a.term = next, backend.NewTerm()
	}
	return next
}

// termOf implements backend.Leader.Term for m. An Ordered log delivers to only one consumer; termOf returns 0 for all others.
func (a *assigner) termOf(m *member) uint64 {
	if a.stage != active || a.leaving || a.pickOwner() != recipient(m) {
		return 0
	}
	return a.term
}

// update starts or pauses fetching for each partition, depending on how full the buffers are.
func (a *assigner) update() {
	if a.stage != active {
		return
	}
	n, limit := a.buffered, 0
	for _, m := range a.group.members {
		n += m.bytes
		limit += m.buffer
	}
	limit = max(limit, 1)
	for _, c := range a.cursors {
		c.update(n, limit)
	}
}

func (a *assigner) retire() {
	for _, c := range a.cursors {
		c.close()
	}
	a.stage = retired
	a.buffered = 0
}

// abandon stops the assigner without a final commit. It is used when the group is deleted, or peers have declared this process dead.
func (a *assigner) abandon() {
	a.retire()
	a.dirty = false
	for _, c := range a.cursors {
		c.dirty = false
	}
	a.answer(a.takeWaiters(), nil)
}

// grow adds cursors for partitions that were added to the topic. They start at the first record.
func (a *assigner) grow(partitions int) {
	if a.stage != active {
		return
	}
	for i := len(a.cursors); i < partitions; i++ {
		a.addCursor(int32(i), position{prefix: a.group.entry.start(int32(i))})
	}
	a.update()
}

// grant assigns a record to a member of another process. localGroup.flush sends the message.
func (a *assigner) grant(r *remote, p recordID, redelivered bool) {
	r.held[p] = true
	g := a.group
	if g.grants == nil {
		g.grants = make(map[*remote]*message)
	}
	m := g.grants[r]
	if m == nil {
		m = &message{Kind: msgGrant, Group: g.entry.ID, Peer: r.id.peer, Member: r.id.member, Offsets: make(map[int32][]int64)}
		g.grants[r] = m
	}
	m.Again = m.Again || redelivered
	m.Offsets[p.partition] = append(m.Offsets[p.partition], p.offset)
	g.queueFlush()
}
