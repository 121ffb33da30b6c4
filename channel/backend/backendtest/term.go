package backendtest

import (
	"fmt"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// termProperties test backends whose subscriptions implement backend.Leader.
var termProperties = []property{
	{"one member of an ordered log has a term, and gets the records", termOfOneMember},
	{"a member that takes over has another term", termAfterAnother},
	{"a killed member's term goes to another", termAfterKill},
	{"the term of one that closes goes to another, and so do its records", termAfterClose},
}

// leader subscribes to an Ordered log. It skips the test if the subscription does not support backend.Leader.
func (f *fixture) leader(b backend.Backend, log string) backend.Leader {
	f.Helper()
	s, ok := f.subscribe(b, log, "g", backend.Options{}).(backend.Leader)
	if ok {
		_, ok = s.Term()
	}
	if !ok {
		f.Skip("subscriptions do not tell who gets the records")
	}
	return s
}

// awaitJoined waits until all members have joined their group, so that no late member takes over from the leader.
func (f *fixture) awaitJoined(members []backend.Leader) {
	f.Helper()
	if f.h.AwaitJoined != nil {
		f.h.AwaitJoined(f.TB, members)
	}
}

// awaitTerm waits until exactly one of the subscriptions has been the leader for a while. It returns the leader's index and Term.
func (f *fixture) awaitTerm(members ...backend.Leader) (leads int, term uint64) {
	f.Helper()
	since := time.Now()
	f.eventually("a term", func() error {
		have, before := 0, term
		for i, m := range members {
			if t, _ := m.Term(); t != 0 {
				leads, term = i, t
				have++
			}
		}
		if have != 1 || term != before {
			since = time.Now()
		}
		if time.Since(since) < watch {
			return fmt.Errorf("%d of %d members have one, since %v", have, len(members), since)
		}
		return nil
	})
	return leads, term
}

func termOfOneMember(f *fixture) {
	b, other := f.connect(), f.connect()
	log := f.log(b, true, "g")
	members := []backend.Leader{f.leader(b, log), f.leader(other, log)}
	f.awaitJoined(members)
	leads, term := f.awaitTerm(members...)
	for i := range 3 {
		f.publish(b, log, fmt.Sprint(i))
		d := f.receive(members[leads])
		if idOf(d) != fmt.Sprint(i) {
			f.Errorf("received %s, want %d", idOf(d), i)
		}
		f.ack(members[leads], d)
	}
	if now, then := f.awaitTerm(members...); now != leads || then != term {
		f.Errorf("member %d has term %d after member %d had %d, though nobody has left", now, then, leads, term)
	}
}

func termAfterAnother(f *fixture) {
	b, other := f.connect(), f.connect()
	log := f.log(b, true, "g")
	seen := make(map[uint64]bool)
	next := f.leader(b, log)
	for i := range 4 {
		m := next
		_, term := f.awaitTerm(m)
		if seen[term] {
			f.Errorf("member %d has a term that another one had", i)
		}
		seen[term] = true
		next = f.leader([]backend.Backend{other, b}[i%2], log)
		f.closeSub(m)
		if term, _ := m.Term(); term != 0 {
			f.Errorf("member %d has left, and has a term", i)
		}
	}
}

func termAfterKill(f *fixture) {
	f.needKill()
	f.needKill()
	b, dies := f.connect(), f.connect()
	log := f.log(b, true, "g")
	_, term := f.awaitTerm(f.leader(dies, log))
	next := f.leader(b, log)
	f.kill(dies)
	if _, then := f.awaitTerm(next); then == term {
		f.Error("the next member has the same term")
	}
}

// termAfterClose closes a leader that holds an unacked record. The next leader must receive all records, in order.
func termAfterClose(f *fixture) {
	b := f.connect()
	log := f.log(b, true, "g")
	first := f.leader(b, log)
	f.awaitTerm(first)
	f.publishRecord(b, log, record("1", "k"))
	f.receive(first)
	var others []backend.Leader
	for range 4 {
		others = append(others, f.leader(f.connect(), log))
	}
	f.awaitJoined(others)
	f.publishRecord(b, log, record("2", "k"))
	f.closeSub(first)
	leads, _ := f.awaitTerm(others...)
	for _, want := range []string{"1", "2"} {
		d := f.receive(others[leads])
		if idOf(d) != want {
			f.Errorf("received %s, want %s", idOf(d), want)
		}
		f.ack(others[leads], d)
	}
}
