package kafkabackend

import (
	"fmt"
	"slices"
	"sync"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// recordID names a record within a log.
type recordID struct {
	partition int32
	offset    int64
}

// localGroup is this process's state for one consumer group: its subscriptions (members) and, if it leads the group, the assigner
// that hands out records. The lock order is peers.mu, localGroup.mu, then the fetcher's lock.
type localGroup struct {
	b     *Backend
	log   *logEntry
	entry *groupEntry

	mu       sync.Mutex
	role     role
	members  []*member
	assigner *assigner    // nil unless this process leads the group
	err      error        // why the group has ended
	cutOff   bool         // this process leaves the group to others, because a broker does not answer; see cutoff.go
	stay     int          // for how many more heartbeats this process stays in the group without a subscription; see expectReturn
	exited   chan error   // notified once our message about leaving the group is stored
	leaving  []chan error // notified when the acks from our time as leader are all committed

	// The messages that flush will send.
	acks    map[uint64]map[int32][]int64
	grants  map[*remote]*message
	confirm int64 // acks up to this offset of the fleet topic are committed
	queued  bool

	// unconfirmed holds acks sent to a leader in another process, until that leader confirms their commit. They are resent to a
	// new leader, because the old leader may have died before committing them.
	unconfirmed []unconfirmed
	acksSent    uint64       // number of ack messages sent
	waiting     []chan error // notified when all acks are confirmed
}

type unconfirmed struct {
	nr      uint64 // a new number each time the ack is sent
	member  uint64
	offsets map[int32][]int64
	at      int64 // the ack's offset in the fleet topic, or -1 until we have read it back
}

// enroll adds the subscription m to the group. The caller must hold peers.mu.
func (g *localGroup) enroll(m *member) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.err != nil {
		return g.err
	}
	g.members = append(g.members, m)
	switch {
	case g.role.status == in && g.role.leading:
		g.assigner.localJoined(m)
	case g.role.status == in && g.role.greeted:
		g.b.peers.sendLocked(g.hello(m))
	}
	g.act(0)
	return nil
}

// act carries out the decisions of the leadership state machine (g.role), then joins or leaves the group if needed. The caller must hold
// peers.mu and g.mu.
func (g *localGroup) act(do duties) {
	ps := g.b.peers
	if do&doRetire != 0 {
		g.retire()
	}
	if do&doLead != 0 {
		g.assigner = newAssigner(g)
		g.keepAcks()
	}
	if a := g.assigner; do&doBegin != 0 && a.stage == expecting {
		a.stage = loading
		g.b.goroutines.Go(a.load)
	}
	if do&doGreet != 0 {
		g.repeatAcks()
		ps.sendLocked(g.hello())
	}
	if ps.state != joined {
		return
	}
	switch g.role.enterOrExit(g.wanted()) {
	case doEnter:
		ps.sendLocked(message{Kind: msgEnter, Groups: []string{g.entry.ID}})
	case doResign:
		g.assigner.leaving = true
		g.exited = make(chan error, 1)
		ps.sendLocked(message{Kind: msgResign, Groups: []string{g.entry.ID}})
	case doExit:
		if g.exited == nil {
			g.exited = make(chan error, 1)
		}
		ps.sendLocked(message{Kind: msgExit, Groups: []string{g.entry.ID}, done: g.exited})
	}
}

// wanted reports whether this process needs to be in the group, because it has or expects a subscription, or has uncommitted acks.
func (g *localGroup) wanted() bool {
	switch {
	case g.err != nil, g.cutOff && g.role.status == out:
		return false
	case g.role.status == out:
		return slices.ContainsFunc(g.members, func(m *member) bool { return m.err == nil })
	case len(g.members) > 0:
		return true
	}
	// We have no subscriptions left, but must stay in the group while leaving would lose acks. As the leader, we stay until our assigner
	// has started, because from then on it commits the acks even if we leave. As a follower, we stay until the leader has confirmed them.
	if g.assigner != nil {
		return g.assigner.stage < active && len(g.assigner.early) > 0
	}
	return len(g.unconfirmed) > 0 || len(g.acks) > 0 || g.stay > 0 && !g.cutOff && !g.b.over.Load()
}

// removeIfIdle removes the group from peers when nothing is left to do. The caller must hold peers.mu and g.mu.
func (g *localGroup) removeIfIdle() {
	if g.role.status == out && !g.cutOff && g.role.uncommitted == 0 && (len(g.members) == 0 || g.err != nil) && g.b.peers.groups[g.entry.ID] == g {
		delete(g.b.peers.groups, g.entry.ID)
	}
}

// review joins the group if this process has subscriptions, and leaves once its work there is done. The caller must hold peers.mu.
func (g *localGroup) review() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.act(0)
}

// declared returns what we have told our peers: whether we are in the group, and whether we can lead it. The caller must hold peers.mu.
func (g *localGroup) declared() (member, mayLead bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.role.declared()
}

// countBeat is called on each of our heartbeats. If we are the group's new leader, it returns the peers that have taken too long to send us
// their lists of unacked records. The caller must hold peers.mu.
func (g *localGroup) countBeat() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stay > 0 {
		g.stay--
		g.act(0)
	}
	return g.role.countBeat()
}

// hello builds a message that reports the given subscriptions (by default, all) and their unacked records to the group's leader.
func (g *localGroup) hello(members ...*member) message {
	h := message{Kind: msgHello, Group: g.entry.ID}
	if len(members) == 0 {
		members = g.members
		h.Again = true // in a hello, Again means "this list is complete"; a new leader waits for that
	}
	for _, m := range members {
		h.Members = append(h.Members, memberReport{ID: m.id, Window: m.window, Held: m.report()})
	}
	return h
}

// reset discards the group's state after the other processes have declared this process dead. The caller must hold peers.mu.
func (g *localGroup) reset() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.assigner != nil {
		g.assigner.abandon()
		g.assigner = nil
	}
	// A closing subscription may be waiting for us to leave the group, so wake it. In the status "exiting" we must not: our exit message is
	// already queued, and sending it will wake the subscription.
	if g.exited != nil && g.role.status != exiting {
		g.exited <- backend.ErrUnavailable
	}
	g.exited = nil
	g.role.reset(g.b.peers.membership.me)
	g.acks, g.grants, g.unconfirmed = nil, nil, nil
	g.wakeAckWaiters()
	for _, m := range g.members {
		m.dropRecords()
	}
	g.removeIfIdle()
}

// wakeAckWaiters notifies the channels in g.waiting if all acks are committed.
func (g *localGroup) wakeAckWaiters() {
	if len(g.unconfirmed) > 0 || len(g.acks) > 0 {
		return
	}
	for _, w := range g.waiting {
		w <- nil
	}
	g.waiting = nil
}

// retire stops leading the group, and commits the last acks in the background. After that commit, the next leader may begin.
func (g *localGroup) retire() {
	a := g.assigner
	g.assigner, g.grants = nil, nil
	if a.stage == expecting || a.stage == loading {
		// We lost the leadership while still starting up, so we cannot commit the acks that we received. Pass them to the next leader.
		if len(a.early) > 0 {
			g.acks = map[uint64]map[int32][]int64{0: byPartition(a.early)}
		}
		g.waiting = append(g.waiting, a.takeWaiters()...)
		g.wakeAckWaiters()
	}
	a.retire()
	me := g.role.me
	g.b.goroutines.Go(func() {
		a.commitLast(me)
		a.save(g.b.life)
		g.finished()
	})
}

// finished is called when this process has stopped leading the group and has committed its last acks.
func (g *localGroup) finished() {
	g.b.peers.mu.Lock()
	defer g.b.peers.mu.Unlock()
	g.mu.Lock()
	defer g.mu.Unlock()
	do := g.role.finished()
	if g.role.uncommitted == 0 {
		for _, w := range g.leaving {
			w <- nil
		}
		g.leaving = nil
	}
	g.act(do)
	g.removeIfIdle()
}

// change handles a process entering the group, leaving it, or resigning as its leader. The caller must hold peers.mu.
func (g *localGroup) change(c *change) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.assigner != nil && c.exited != "" {
		g.assigner.peerGone(c.exited)
	}
	do := g.role.change(c)
	if g.role.status == out { // we have left the group, so drop pending acks: their records are no longer ours
		g.acks, g.unconfirmed, g.exited = nil, nil, nil
		g.wakeAckWaiters()
	}
	g.act(do)
	g.removeIfIdle()
}

// receive processes a message about the group. The caller must hold peers.mu.
func (g *localGroup) receive(from string, m *message) {
	g.mu.Lock()
	defer g.mu.Unlock()
	ps := g.b.peers
	me := ps.membership.me
	if from == me && m.Kind == msgAck {
		for i := range g.unconfirmed {
			if u := &g.unconfirmed[i]; u.nr == m.Nr {
				u.at = ps.membership.applied
			}
		}
	}
	switch a := g.assigner; {
	case m.Kind == msgGrant:
		if from == g.role.leader && from != me && m.At >= g.role.since && m.Peer == me {
			g.granted(m)
		}
	case m.Kind == msgConfirm:
		if from == g.role.leader && from != me {
			g.unconfirmed = slices.DeleteFunc(g.unconfirmed, func(u unconfirmed) bool { return u.at >= 0 && u.at <= m.Upto })
			g.wakeAckWaiters()
			g.act(0)
		}
	case a == nil || from == me:
	case m.Kind == msgHello && g.role.isForThisTerm(m.At):
		a.hello(from, m.Members)
		if m.Again {
			g.act(g.role.hello(from))
		}
	case m.Kind == msgAck:
		a.ackRemote(remoteID{from, m.Member}, m.Offsets, ps.membership.applied)
	case m.Kind == msgDrop:
		a.remoteLeft(remoteID{from, m.Member})
	}
}

// granted handles a message in which the group's leader assigns records to one of our subscriptions.
func (g *localGroup) granted(m *message) {
	for _, to := range g.members {
		if to.id == m.Member {
			for p, offsets := range m.Offsets {
				to.grant(p, offsets, m.Again)
			}
			return
		}
	}
}

// ack passes subscription m's ack to the group's leader, which may be this process. The caller must hold g.mu.
func (g *localGroup) ack(m *member, p recordID) {
	if g.assigner != nil {
		g.assigner.ackLocal(p)
		return
	}
	if g.acks == nil {
		g.acks = make(map[uint64]map[int32][]int64)
	}
	if g.acks[m.id] == nil {
		g.acks[m.id] = make(map[int32][]int64)
	}
	g.acks[m.id][p.partition] = append(g.acks[m.id][p.partition], p.offset)
	g.queueFlush()
}

// queueFlush schedules a call of flush, unless one is pending.
func (g *localGroup) queueFlush() {
	if !g.queued {
		g.queued = true
		g.b.flush.Add(g)
	}
}

// flush sends the queued messages to the other processes: acks, record assignments, and confirmations of committed acks.
func (g *localGroup) flush() {
	ps := g.b.peers
	ps.mu.Lock()
	defer ps.mu.Unlock()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.queued = false
	g.flushAcks()
	for _, m := range g.grants {
		ps.sendLocked(*m)
	}
	clear(g.grants)
	if g.confirm > 0 && g.assigner != nil {
		ps.sendLocked(message{Kind: msgConfirm, Group: g.entry.ID, Upto: g.confirm})
	}
	g.confirm = 0
}

// flushAcks sends the queued acks to the group's leader. Call it before sending any other message. For example, if the leader first heard
// that a subscription has closed, it would redeliver records that we have acked. The caller must hold peers.mu and g.mu.
func (g *localGroup) flushAcks() {
	for id, offsets := range g.acks {
		g.sendAck(unconfirmed{member: id, offsets: offsets})
	}
	g.acks = nil
}

func (g *localGroup) sendAck(u unconfirmed) {
	g.acksSent++
	u.nr, u.at = g.acksSent, -1
	g.b.peers.sendLocked(message{Kind: msgAck, Group: g.entry.ID, Nr: u.nr, Member: u.member, Offsets: u.offsets})
	g.unconfirmed = append(g.unconfirmed, u)
}

// repeatAcks sends a new leader the acks that the former leader may not have committed.
func (g *localGroup) repeatAcks() {
	g.flushAcks()
	all := g.unconfirmed
	g.unconfirmed = nil
	for _, u := range all {
		if u.at < 0 { // no need to resend: the ack is still in flight, so the new leader will read it
			g.unconfirmed = append(g.unconfirmed, u)
		} else {
			g.sendAck(u)
		}
	}
}

// keepAcks is called when we become the group's leader. It takes our acks that the old leader never confirmed, and queues them for us to
// commit ourselves.
func (g *localGroup) keepAcks() {
	for _, u := range g.unconfirmed {
		g.assigner.early = appendRecordIDs(g.assigner.early, u.offsets)
	}
	for _, offsets := range g.acks {
		g.assigner.early = appendRecordIDs(g.assigner.early, offsets)
	}
	g.acks, g.unconfirmed = nil, nil
	g.assigner.waiters = append(g.assigner.waiters, g.waiting...)
	g.waiting = nil
}

func byPartition(records []recordID) map[int32][]int64 {
	m := make(map[int32][]int64)
	for _, p := range records {
		m[p.partition] = append(m[p.partition], p.offset)
	}
	return m
}

func appendRecordIDs(to []recordID, offsets map[int32][]int64) []recordID {
	for p, all := range offsets {
		for _, o := range all {
			to = append(to, recordID{p, o})
		}
	}
	return to
}

// withdraw removes the subscription m, and leaves the group if m was our last subscription. The returned channels signal when the
// other processes have been notified and m's acks are committed.
func (g *localGroup) withdraw(m *member) (pending []chan error) {
	ps := g.b.peers
	ps.mu.Lock()
	defer ps.mu.Unlock()
	g.mu.Lock()
	defer g.mu.Unlock()
	i := slices.Index(g.members, m)
	if i < 0 {
		return nil
	}
	g.members = slices.Delete(g.members, i, i+1)
	wait := func() chan error {
		w := make(chan error, 1)
		pending = append(pending, w)
		return w
	}
	if a := g.assigner; a != nil {
		a.localLeft(m)
		if a.dirty || a.committing || len(a.early) > 0 {
			a.waiters = append(a.waiters, wait())
		}
	} else {
		g.expectReturn(m)
		g.flushAcks()
		if g.role.greeted {
			ps.sendLocked(message{Kind: msgDrop, Group: g.entry.ID, Member: m.id, done: wait()})
		}
		if len(g.unconfirmed) > 0 {
			g.waiting = append(g.waiting, wait())
		}
	}
	if g.role.uncommitted > 0 { // we led the group until recently: wait for that final commit, which may include m's acks
		g.leaving = append(g.leaving, wait())
	}
	m.dropRecords()
	before := g.role.status
	if g.act(0); g.exited != nil && g.role.status != before {
		pending = append(pending, g.exited)
	}
	g.removeIfIdle()
	return pending
}

// end fails all subscriptions of a group that no longer exists.
func (g *localGroup) end(why error) {
	ps := g.b.peers
	ps.mu.Lock()
	defer ps.mu.Unlock()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.err == nil {
		g.err = fmt.Errorf("group %s of log %q: %w", g.entry.Group, g.log.Name, why)
	}
	members := g.members
	g.members = nil
	if a := g.assigner; a != nil {
		a.abandon()
	}
	for _, m := range members {
		m.dropRecords()
		m.fail(g.err)
	}
	g.acks, g.unconfirmed = nil, nil
	g.wakeAckWaiters()
	g.act(0)
	g.removeIfIdle()
}

var errDeleted = fmt.Errorf("deleted: %w", backend.ErrNotFound)
