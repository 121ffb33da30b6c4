package kafkabackend

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// script drives one process by feeding it made-up messages from its peers.
type script struct {
	t      *testing.T
	b      *Backend
	offset int64
	seq    map[string]uint64
}

func newScript(t *testing.T) *script {
	t.Helper()
	life, end := context.WithCancelCause(context.Background())
	end(backend.ErrClosed) // a cancelled context prevents all network I/O
	s := &script{t: t, seq: make(map[string]uint64)}
	s.b = &Backend{config: Config{Brokers: []string{"localhost:0"}}.withDefaults(), goroutines: &transport.Goroutines{}, life: life, end: end}
	var err error
	s.b.cluster, err = transport.New(life, s.b.config.options(), s.b.goroutines)
	must(t, err)
	s.b.catalog, s.b.retention = newCatalog(life, s.b.cluster, s.b.goroutines), newRetentionChecker(s.b)
	s.b.catalog.reader = transport.NewTopicReader(s.b.cluster, "catalog", s.b.config.Logger, s.b.catalog.apply)
	s.b.peers = newPeers(s.b, s.b.cluster, testAckWait, s.b.config.Logger)
	s.b.peers.out.Run = func([]message) {}
	t.Cleanup(s.b.goroutines.Close)
	return s
}

// reads delivers messages from the given peer to the process under test.
func (s *script) reads(from string, m ...message) {
	s.t.Helper()
	s.seq[from]++
	value, err := json.Marshal(envelope{From: from, Seq: s.seq[from], Messages: m})
	must(s.t, err)
	s.offset++
	s.b.peers.apply(s.offset, &transport.Record{Offset: s.offset, Timestamp: 1000 + s.offset, Value: value})
}

// A restarted process does not wait for its killed predecessor to time out.
func TestAProcessThatIsStartedAgainEndsItsPredecessor(t *testing.T) {
	t.Parallel()
	s := newScript(t)
	s.b.config.Instance = "pod-0"
	ps := s.b.peers
	ps.mu.Lock()
	ps.state = joining
	ps.membership.skip(1)
	ps.newIdentity()
	me := ps.membership.me
	ps.mu.Unlock()
	s.reads("predecessor", message{Kind: msgBeat, Instance: "pod-0"})
	s.reads(me, message{Kind: msgJoin, Instance: "pod-0", Clock: s.offset})
	if !ps.membership.admitted {
		t.Errorf("it waits for %v", slices.Collect(maps.Keys(ps.membership.peers)))
	}
}

// ranked returns a group ID for which the peers rank in the given order, highest first.
func ranked(peers ...string) string {
	for i := 0; ; i++ {
		g := fmt.Sprint("g", i)
		if slices.IsSortedFunc(peers, func(a, b string) int { return cmp.Compare(rank(b, g), rank(a, g)) }) {
			return g
		}
	}
}

// A joining process learns of a group's members one at a time, so it may briefly take the wrong one for the leader. It must not
// wait for a handover from such a member.
func TestAJoinerDoesNotWaitForLeadersThereNeverWere(t *testing.T) {
	t.Parallel()
	s := newScript(t)
	ps := s.b.peers
	ps.mu.Lock()
	ps.state = joining
	ps.membership.skip(1)
	ps.newIdentity()
	me := ps.membership.me
	ps.mu.Unlock()
	g := ranked(me, "leader", "late", "member")

	s.reads("leader", message{Kind: msgBeat})
	s.reads("member", message{Kind: msgBeat})
	s.reads(me, message{Kind: msgJoin, Clock: s.offset})
	joined := s.offset
	s.reads("member", message{Kind: msgAnnounce, Groups: []string{g}, At: joined})
	s.reads("late", message{Kind: msgJoin, Clock: s.offset}, message{Kind: msgEnter, Groups: []string{g}, At: s.offset})
	s.reads("leader", message{Kind: msgAnnounce, Groups: []string{g}, At: joined})

	sh := &localGroup{b: s.b, log: &logEntry{}, entry: &groupEntry{ID: g}, members: []*member{{}}, role: role{me: me, status: entering}}
	ps.mu.Lock()
	ps.groups[g] = sh
	ps.mu.Unlock()
	s.reads(me, message{Kind: msgEnter, Groups: []string{g}})
	for _, id := range []string{"leader", "member", "late"} {
		s.reads(id, message{Kind: msgHello, Group: g, Again: true, At: s.offset})
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.assigner == nil || sh.assigner.stage == expecting {
		t.Errorf("all have said hello, and the leader does not begin: %+v", sh.assigner)
	}
}

// An ack that is resent to a new leader counts as committed only when that leader confirms the resent message. A confirmation
// that covers only the original message is not enough.
func TestAnAckThatIsSaidAgainWaitsForItsOwnConfirmation(t *testing.T) {
	t.Parallel()
	s := newScript(t)
	ps := s.b.peers
	ps.mu.Lock()
	ps.state = joining
	ps.membership.skip(1)
	ps.newIdentity()
	me := ps.membership.me
	ps.mu.Unlock()
	s.reads(me, message{Kind: msgJoin, Clock: s.offset})
	g := ranked("first", "last", me, "other")
	enter := message{Kind: msgEnter, Groups: []string{g}}
	for _, id := range []string{"first", "last", "other"} {
		s.reads(id, message{Kind: msgJoin, Clock: s.offset})
	}
	s.reads("first", enter)
	s.reads("other", enter)
	m := &member{id: 7, held: map[recordID]*hold{}}
	sh := &localGroup{b: s.b, log: &logEntry{}, entry: &groupEntry{ID: g}, members: []*member{m}, role: role{me: me, status: entering}}
	m.group = sh
	ps.mu.Lock()
	ps.groups[g] = sh
	ps.mu.Unlock()
	s.reads(me, enter)
	sh.mu.Lock()
	sh.ack(m, recordID{0, 5})
	sh.mu.Unlock()
	sh.flush() // the ack is sent, but stays in flight for now
	once := s.numberOf(sh)

	s.reads("first", message{Kind: msgLeave}) // this process leads until the peer "last" enters
	s.reads("last", enter)
	await.For(t, "the assigner that never began to be over", sh.openAssigners)
	s.reads(me, message{Kind: msgAck, Group: g, Member: 7, Nr: once, Offsets: map[int32][]int64{0: {5}}})
	s.reads("last", message{Kind: msgConfirm, Group: g, Upto: s.offset})
	again := s.numberOf(sh)
	if again == 0 || again == once {
		t.Fatalf("an ack of which the last leader may have heard nothing counts as committed")
	}
	s.reads(me, message{Kind: msgAck, Group: g, Nr: again, Offsets: map[int32][]int64{0: {5}}})
	s.reads("last", message{Kind: msgConfirm, Group: g, Upto: s.offset})
	if n := s.numberOf(sh); n != 0 {
		t.Errorf("ack %d waits for its confirmation still", n)
	}
}

// numberOf returns the sequence number of the one ack message that the leader has yet to confirm, or 0 if there is none.
func (s *script) numberOf(sh *localGroup) uint64 {
	s.t.Helper()
	sh.mu.Lock()
	defer sh.mu.Unlock()
	switch len(sh.unconfirmed) {
	case 0:
		return 0
	case 1:
		return sh.unconfirmed[0].nr
	}
	s.t.Fatalf("%d acks are not confirmed", len(sh.unconfirmed))
	return 0
}

func (g *localGroup) openAssigners() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.role.uncommitted > 0 {
		return fmt.Errorf("%d are open", g.role.uncommitted)
	}
	return nil
}

// A process that has just lost a group's leadership may still have acks to commit. Closing a subscription must wait for that.
func TestAMemberLeavesWhenFormerAssignersHaveCommitted(t *testing.T) {
	t.Parallel()
	s := newScript(t)
	m := &member{id: 7, held: map[recordID]*hold{}}
	sh := &localGroup{b: s.b, log: &logEntry{}, entry: &groupEntry{ID: "g"}, members: []*member{m}, role: role{status: in, leader: "other", uncommitted: 2}}
	m.group = sh
	told := sh.withdraw(m)
	if len(told) != 1 {
		t.Fatalf("it waits for %d answers, want 1", len(told))
	}
	sh.finished()
	if len(told[0]) > 0 {
		t.Error("one has not committed, and it has left")
	}
	sh.finished()
	if len(told[0]) == 0 {
		t.Error("all have committed, and it does not leave")
	}
}
