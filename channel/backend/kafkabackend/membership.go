package kafkabackend

import (
	"hash/fnv"
	"log/slog"
	"maps"
	"math"
	"slices"
	"time"
)

// membership tracks which processes (peers) are alive, and which groups they are in. Its only input is the coordination topic, which all
// processes read. It has no clock and does no I/O, so all processes reach the same state at each offset. This example shows the messages
// about two peers, J and P, and who leads group g1 after each:
//
//	J enters g1     J leads
//	P enters g1     the peer with the higher hash(peer, group) leads; see also partitions.go
//	J is expelled   P leads
//	P exits g1      nobody leads
//
// Old messages expire, so a joining process cannot rebuild this state from the topic. Every peer therefore answers a join with the full
// list of its groups, called an announcement. Likewise, a group's new leader learns from the members which records they hold (see role).
//
// Nobody waits forever for these answers, or for heartbeats. A peer that takes too long is declared dead (expelled).
type membership struct {
	to      membershipListener
	ackWait time.Duration
	log     *slog.Logger

	me         string
	admitted   bool             // all peers have announced their groups to us
	applied    int64            // the offset of the last message that was read, or is being read
	clock      int64            // the broker's timestamp of that last message, in milliseconds
	first      int64            // offset at which we started reading
	joined     int64            // the offset of our own join message
	incomplete bool             // there may be peers whose messages we have not read
	ended      map[string]int64 // when peers left or were expelled
	peers      map[string]*peer
	members    map[string]map[string]bool // peers by group; the value is whether the peer may lead
}

// membershipListener is notified of the changes that membership reads from the fleet topic, through which the processes coordinate.
type membershipListener interface {
	sendLocked(m ...message)
	// announcement returns a message that lists this process's groups.
	announcement() message
	// changed is called when a group's members have changed.
	changed(g string, c change)
	// heard is called for each message between a group's leader and its members, such as an ack or a record assignment.
	heard(from string, m *message)
	// ownBeatRead is called when this process has read one of its own heartbeats.
	ownBeatRead()
	// admitted is called when this process has finished joining, and knows the groups of all other processes.
	admitted()
	// expelled is called when the other processes consider this one dead.
	expelled()
}

type peer struct {
	id, instance string
	announced    bool
	impaired     bool  // see envelope.Impaired
	heard        int64 // the broker's timestamp of the peer's last message
	last         int64 // offset of the peer's last message
	missed       int   // our own heartbeats read since the peer's last message
	waited       int   // how many of our own heartbeats we have read while awaiting the peer's announcement
	seq          uint64
	groups       map[string]bool
}

// change says that a process has entered a group, resigned as its leader, or exited. The matching field holds the process's ID.
type change struct {
	entered, resigned, exited string
	leader                    string
	members                   map[string]bool // owned by membership; listeners must not retain it
	at                        int64
}

const (
	// beatsPerAckWait is how many heartbeats a peer sends in AckWait.
	beatsPerAckWait = 5
	// maxMissedBeats is how long a peer may stay silent before we expel it, counted in our own heartbeats.
	maxMissedBeats = beatsPerAckWait + 1
	// maxOwedBeats is how long a live peer may take to report its groups or its unacked records, before we expel it. The unit is our
	// heartbeats.
	maxOwedBeats = 3 * maxMissedBeats
	// maxJoinAge is how long a join message may take to reach the topic, in multiples of AckWait. A slower message is ignored: it
	// may be a delayed duplicate, which would bring back a peer that has left since.
	maxJoinAge = 2
	// A request to expel a peer is normally ignored if that peer has sent anything after the offset message.Upto. Setting Upto to
	// expelAnyway turns this check off.
	expelAnyway = math.MaxInt64
)

func newMembership(to membershipListener, ackWait time.Duration, log *slog.Logger) *membership {
	return &membership{
		to: to, ackWait: ackWait, log: log, incomplete: true, ended: make(map[string]int64),
		peers: make(map[string]*peer), members: make(map[string]map[string]bool),
	}
}

// skip jumps past coordination messages that Kafka deleted before we read them. Our peer list may now be wrong, so this process rejoins.
func (r *membership) skip(to int64) {
	r.applied, r.first, r.incomplete = to-1, to, true
	for _, p := range r.peers {
		p.announced, p.waited = false, 0
		clear(p.groups)
	}
	clear(r.members)
	if r.me == "" {
		return
	}
	// Kafka may have deleted our own join message too, and we would then wait for it forever. So join again under a new ID, as if we had
	// been expelled. A later message will remove our old ID from the peer list.
	r.admitted = false
	r.to.expelled()
}

// apply processes one record of the coordination topic. The argument "at" is the record's timestamp, in milliseconds.
func (r *membership) apply(offset, at int64, e *envelope) {
	r.applied, r.clock = offset, at
	_, over := r.ended[e.From] // the sender was removed: either it has not noticed yet, or this is a late duplicate
	if m := e.join(); m != nil && r.peers[e.From] == nil && !over {
		if at-m.Clock <= (maxJoinAge * r.ackWait).Milliseconds() {
			r.join(e.From, m.Instance)
		} else if e.From == r.me {
			r.ended[r.me] = at
			r.expulsions(e)
			r.to.expelled() // our own join message arrived too late to count, so join again
			return
		}
	}
	p := r.peers[e.From]
	if p == nil {
		if !r.incomplete || over {
			r.expulsions(e)
			return
		}
		p = r.add(e.From, "")
	}
	p.heard, p.last, p.missed = at, offset, 0
	if e.Seq <= p.seq {
		return // a duplicate record
	}
	p.seq, p.impaired = e.Seq, e.Impaired
	for i := range e.Messages {
		if r.peers[e.From] != p {
			return // skip the rest, because an earlier message in e has removed the sender
		}
		r.handle(p, &e.Messages[i])
	}
}

// expulsions handles messages whose sender was already removed from the peer list. We ignore them, except for requests to expel a peer.
//
// The exception keeps all peer lists equal. A newly started process may have missed the sender's removal, and would obey such a request. So
// every other process must obey it too.
func (r *membership) expulsions(e *envelope) {
	for i := range e.Messages {
		if e.Messages[i].Kind == msgExpel {
			r.expel(&e.Messages[i])
		}
	}
}

// expel handles a request to remove a peer that seems dead. m.Upto is the offset of the last message that the requester saw from that peer.
// If the peer has sent another message since, it is alive, and we ignore the request.
func (r *membership) expel(m *message) {
	last := r.first - 1 // we began reading at r.first, so assume that the peer sent a message just before
	if p := r.peers[m.Peer]; p != nil {
		last = max(last, p.last)
	}
	if last <= m.Upto {
		r.remove(m.Peer)
	}
}

func (r *membership) add(id, instance string) *peer {
	p := &peer{id: id, instance: instance, groups: make(map[string]bool)}
	r.peers[id] = p
	return p
}

// join adds a peer, and removes peers that have long been silent. The new peer reads only recent messages, so it will never hear of the
// silent peers. Removing them keeps the peer list the same in all processes.
func (r *membership) join(id, instance string) {
	if r.incomplete && id != r.me {
		// We are still catching up, so this could be a duplicate of an old join, which the other processes ignore. Remove nobody.
		r.add(id, instance)
		return
	}
	maps.DeleteFunc(r.ended, func(_ string, since int64) bool { return since < r.clock-(2*maxJoinAge*r.ackWait).Milliseconds() })
	limit := r.clock - (r.ackWait + r.ackWait/2).Milliseconds()
	for other, p := range r.peers {
		if p.heard < limit || (instance != "" && p.instance == instance) {
			r.remove(other)
		}
	}
	p := r.add(id, instance)
	p.announced, p.heard, p.last = true, r.clock, r.applied
	if id == r.me {
		// We have read our own join message. Every live peer has sent something in the part of the topic that we read, so we know them all.
		r.joined, r.incomplete = r.applied, false
		r.admitIfComplete()
	} else if r.peers[r.me] != nil {
		r.to.sendLocked(r.to.announcement())
	}
}

func (r *membership) handle(p *peer, m *message) {
	switch m.Kind {
	case msgJoin:
	case msgBeat:
		p.instance = m.Instance
		if p.id == r.me {
			r.countMissedBeats()
			r.to.ownBeatRead()
		}
	case msgAnnounce:
		r.announced(p, m)
	case msgLeave:
		r.remove(p.id)
	case msgExpel:
		r.expel(m)
	case msgEnter:
		for _, g := range m.Groups {
			r.enter(p, g, true)
			r.changed(g, change{entered: p.id})
		}
	case msgResign:
		for _, g := range m.Groups {
			if p.groups[g] {
				r.enter(p, g, false)
				r.changed(g, change{resigned: p.id})
			}
		}
	case msgExit:
		for _, g := range m.Groups {
			if p.groups[g] {
				r.exit(p, g)
				r.changed(g, change{exited: p.id})
			}
		}
	default:
		r.to.heard(p.id, m)
	}
}

// announced processes a peer's announcement of its groups.
func (r *membership) announced(p *peer, m *message) {
	if p.announced || r.incomplete || m.At < r.joined {
		return // only the peer's first announcement after our own join counts
	}
	for g := range p.groups {
		r.exit(p, g)
	}
	for _, g := range m.Groups {
		r.enter(p, g, true)
	}
	for _, g := range m.Resigned {
		r.enter(p, g, false)
	}
	p.announced = true
	r.admitIfComplete()
}

// countMissedBeats expels peers that have been silent for too long, or that are late in telling us which groups they are in. It measures
// time by counting our own heartbeats, and is called whenever we read one back from Kafka.
func (r *membership) countMissedBeats() {
	for id, p := range r.peers {
		if id == r.me {
			continue
		}
		if p.missed++; p.missed >= maxMissedBeats {
			p.missed = 0
			r.log.Info("kafka: expelling a process that sends no heartbeats: it has died, or cannot reach the broker", "peer", id)
			r.to.sendLocked(message{Kind: msgExpel, Peer: id, Upto: p.last})
		}
		if !p.announced {
			if p.waited++; p.waited >= maxOwedBeats {
				p.waited = 0
				r.log.Warn("kafka: expelling a process that sends heartbeats, but has not announced its groups", "peer", id)
				r.to.sendLocked(message{Kind: msgExpel, Peer: id, Upto: expelAnyway})
			}
		}
	}
}

// admitIfComplete marks this process as fully joined once every peer has said which consumer groups it is in.
func (r *membership) admitIfComplete() {
	if r.admitted || r.peers[r.me] == nil {
		return
	}
	for _, p := range r.peers {
		if !p.announced {
			return
		}
	}
	r.admitted = true
	r.to.admitted()
}

// remove removes a peer from all its groups.
func (r *membership) remove(id string) {
	r.ended[id] = r.clock
	p := r.peers[id]
	if p == nil {
		return
	}
	delete(r.peers, id)
	groups := slices.Collect(maps.Keys(p.groups))
	for _, g := range groups {
		r.exit(p, g)
	}
	if id == r.me {
		r.admitted = false
		r.to.expelled()
		return
	}
	for _, g := range groups {
		r.changed(g, change{exited: id})
	}
	r.admitIfComplete()
}

func (r *membership) enter(p *peer, g string, mayLead bool) {
	p.groups[g] = true
	if r.members[g] == nil {
		r.members[g] = make(map[string]bool)
	}
	r.members[g][p.id] = mayLead
}

func (r *membership) exit(p *peer, g string) {
	delete(p.groups, g)
	delete(r.members[g], p.id)
	if len(r.members[g]) == 0 {
		delete(r.members, g)
	}
}

func (r *membership) changed(g string, c change) {
	c.leader, c.members, c.at = r.leader(g), r.members[g], r.applied
	r.to.changed(g, c)
}

func (r *membership) leader(g string) (leader string) {
	if first, partition := parsePartitionGroupID(g); partition > 0 {
		return leaderByTurn(r.members[g], first, partition)
	}
	var highest uint64
	for id, mayLead := range r.members[g] {
		if v := rank(id, g); mayLead && (leader == "" || v > highest || (v == highest && id > leader)) {
			leader, highest = id, v
		}
	}
	return leader
}

// rank returns a hash of a process ID and a group. The process with the highest rank leads the group.
func rank(id, g string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(id))
	_, _ = h.Write([]byte(g))
	v := h.Sum64()
	v ^= v >> 33 // mix the bits: FNV alone distributes similar names poorly
	v *= 0xff51afd7ed558ccd
	return v ^ v>>33
}
