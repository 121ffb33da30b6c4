package kafkabackend

import (
	"fmt"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// If a group's leader dies before committing the acks that it received, the subscribers must resend them to the new leader.
func TestAcksThatADeadLeaderDidNotCommitAreNotLost(t *testing.T) {
	t.Parallel()
	address := startFake(t, 1).ListenAddrs()[0]
	for round := range 4 { // repeat, because the leader is chosen at random
		c := Config{Brokers: []string{address}, Prefix: newPrefix(), AckWait: testAckWait}
		p := brokertest.StartProxy(t, address)
		cut := c
		cut.Dial = through(p)
		a, b := connectTo(t, cut), connectTo(t, c)
		log := makeLog(t, a, false, "g")
		// The first subscriber can hold only one unacked record, so all further records go to the second subscriber.
		first := subscribe(t, a, log, "g", backend.Options{Window: 1})
		publish(t, b, log, "held")
		held := receive(t, first)
		second := subscribe(t, b, log, "g", backend.Options{Window: 8})
		for i := range 20 {
			publish(t, b, log, fmt.Sprint(i))
		}
		for range 20 {
			must(t, second.Ack(receive(t, second)))
		}
		p.Cut() // disconnect process a, which may not have committed the acks yet
		must(t, second.Close())
		third := subscribe(t, b, log, "g", backend.Options{})
		if d := receive(t, third); string(d.Data) != string(held.Data) {
			t.Fatalf("round %d: received %q, which was acked", round, d.Data)
		} else {
			must(t, third.Ack(d))
		}
		await.For(t, "lag", settledAll(t, b, log, "g"))
	}
}

// A live process that was expelled rejoins under a new identity. By then its unacked records belong to other members.
func TestAProcessThatWasExpelledTakesPartAgain(t *testing.T) {
	t.Parallel()
	address := startFake(t, 1).ListenAddrs()[0]
	c := Config{Brokers: []string{address}, Prefix: newPrefix(), AckWait: testAckWait}
	a, b := connectTo(t, c), connectTo(t, c)
	log := makeLog(t, a, false, "g")
	publish(t, a, log, "1")
	sub := subscribe(t, a, log, "g", backend.Options{})
	stale := receive(t, sub)
	other := subscribe(t, b, log, "g", backend.Options{Window: 1})
	a.peers.mu.Lock()
	me := a.peers.membership.me
	a.peers.mu.Unlock()
	b.peers.send(message{Kind: msgExpel, Peer: me, Upto: expelAnyway})
	await.For(t, "another identity", func() error {
		if a.peers.isStill(me) || !a.peers.holdsLease() {
			return fmt.Errorf("still %s", me)
		}
		return nil
	})
	// The record was received before the expulsion, so acking it must have no effect: it is redelivered.
	must(t, sub.Ack(stale))
	must(t, sub.Close())
	d := receive(t, other)
	if string(d.Data) != "1" || !d.Redelivered {
		t.Errorf("received %q, redelivered %v", d.Data, d.Redelivered)
	}
	must(t, other.Ack(d))
	await.For(t, "lag", settledAll(t, b, log, "g"))
	again := subscribe(t, a, log, "g", backend.Options{})
	must(t, other.Close())
	publish(t, b, log, "2")
	if d := receive(t, again); string(d.Data) != "2" {
		t.Errorf("received %q", d.Data)
	} else {
		must(t, again.Ack(d))
	}
}

// Two processes create the same logs at the same time.
func TestALogMadeTwiceAtOnceHasOneTopic(t *testing.T) {
	t.Parallel()
	address := startFake(t, 1).ListenAddrs()[0]
	c := Config{Brokers: []string{address}, Prefix: newPrefix()}
	a, b := connectTo(t, c), connectTo(t, c)
	for i := range 10 {
		log := fmt.Sprint("test/", i)
		made := make(chan backend.Incarnation, 2)
		for _, by := range []*Backend{a, b} {
			go func() {
				i, err := by.EnsureLog(t.Context(), backend.Log{Name: log})
				if err != nil {
					t.Error(err)
				}
				made <- i
			}()
		}
		if one, two := <-made, <-made; one != two {
			t.Errorf("incarnations %s and %s of one log", one, two)
		}
	}
	// A process that connects later reads the catalog from the start, and must see the same logs.
	late := connectTo(t, c)
	for i := range 10 {
		log := fmt.Sprint("test/", i)
		if topicNamed(t, a, log) != topicNamed(t, late, log) {
			t.Errorf("log %d has two topics", i)
		}
	}
}
