package natsbackend

import (
	"bytes"
	"errors"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

func TestALeaseIsNotTakenOverBeforeItsTime(t *testing.T) {
	t.Parallel()
	const ttl = time.Second // the shortest TTL that the server supports
	s := startServer(t, ServerConfig{})
	first := connectTo(t, Config{Server: s}).newLease("test", ttl)
	second := connectTo(t, Config{Server: s}).newLease("test", ttl)
	if err := first.acquire(ctxOf(t)); err != nil {
		t.Fatal(err)
	}
	if err := first.acquire(ctxOf(t)); err != nil {
		t.Fatalf("renewal: %v", err)
	}
	until := first.until
	await.For(t, "lease of one that does not renew it", func() error { return second.acquire(ctxOf(t)) })
	if early := time.Until(until); early > 0 {
		t.Errorf("taken over %v before its end", early)
	}
	if first.held() || !second.held() {
		t.Errorf("the first holds it: %v, the second: %v", first.held(), second.held())
	}
	wantError(t, "renewal by the first", first.acquire(ctxOf(t)), errConflict)
	first.release(ctxOf(t))
	if err := second.acquire(ctxOf(t)); err != nil {
		t.Errorf("the second lost it when the first let go: %v", err)
	}
	second.release(ctxOf(t))
	if err := first.acquire(ctxOf(t)); err != nil {
		t.Errorf("the first cannot have what the second released: %v", err)
	}
}

// Receive blocks when the lease is about to expire. A last-minute renewal must wake it.
func TestALateRenewalDoesNotLeaveReceiveWaiting(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{URL: "nats://" + brokertest.Start(t).Address})
	log := makeLog(t, b, true, "g")
	publish(t, b, log, "1", "2")
	sub := subscribe(t, b, log, "g", backend.Options{})
	ackAll(t, sub, receive(t, sub))
	sub.order.until.Store(0) // simulate a process that was suspended for a while
	d := receive(t, sub)
	if string(d.Data) != "2" {
		t.Fatalf("received %q, want the second record", d.Data)
	}
}

// Subscriber A receives r0 and loses the lease. B takes over, acks r0, and is cut off with later records unacked. When A gets the
// lease back, it must wait until all of B's unacked records are redelivered, and not count its old copy of r0 as one of them.
func TestARecordOfALostLeaseDoesNotStandForOneThatIsMissing(t *testing.T) {
	t.Parallel()
	c := brokertest.Start(t)
	a := connectTo(t, Config{URL: "nats://" + c.Address})
	b, p := cuttable(t, c)
	log := makeLog(t, a, true, "g")
	publish(t, a, log, numbered("r", 6)...)

	subA := subscribe(t, a, log, "g", backend.Options{Window: 1})
	slow := receive(t, subA)
	subB := subscribe(t, b, log, "g", backend.Options{Window: 3})
	takeLease(t, a, subA, subB)
	first := receive(t, subB)
	if string(first.Data) != "r0" {
		t.Fatalf("B received %q first, want r0", first.Data)
	}
	ackAll(t, subB, first)
	held := []*backend.Delivery{receive(t, subB), receive(t, subB)}
	cutOff(t, b, p)
	// Report progress on the second record, so that it is redelivered later than the first.
	token := held[1].Token.(*holding)
	if err := a.nc.Publish(token.reply, inProgress); err != nil {
		t.Fatal(err)
	}
	purgeLease(t, a, subA)

	ackAll(t, subA, slow)
	var got []string
	for len(got) < 5 {
		d := receive(t, subA)
		got = append(got, string(d.Data))
		ackAll(t, subA, d)
	}
	if want := numbered("r", 6)[1:]; !slices.Equal(got, want) {
		t.Errorf("received %q, want %q", got, want)
	}
	await.For(t, "records", settled(t, a, log, "g"))
}

// purgeLease deletes the lease of m's group from the broker.
func purgeLease(t testing.TB, b *Backend, m *member) {
	t.Helper()
	err := b.catalog.stream.Purge(ctxOf(t), jetstream.WithPurgeSubject(b.names.lease(m.consumer)))
	if err != nil {
		t.Fatal(err)
	}
}

// takeLease transfers the group's lease from one member to another.
func takeLease(t testing.TB, b *Backend, from, to *member) {
	t.Helper()
	await.For(t, "another leader", func() error {
		if to.order.leads() {
			return nil
		}
		// Delete the lease only while "from" holds it. Otherwise we might delete the lease that "to" has just acquired.
		subject := b.names.lease(from.consumer)
		last, err := b.catalog.stream.GetLastMsgForSubject(ctxOf(t), subject)
		if err == nil && bytes.Equal(last.Data, from.order.lease.holder) {
			err = b.catalog.stream.Purge(ctxOf(t), jetstream.WithPurgeSubject(subject), jetstream.WithPurgeSequence(last.Sequence+1))
		}
		return errors.Join(err, errors.New("the first leads still"))
	})
	await.For(t, "the first", func() error {
		if from.order.phase.Load() != waiting {
			return errors.New("does not know that it does not lead any more")
		}
		return nil
	})
}

// The holder process is suspended with SIGSTOP, and resumed after another member has taken over its lease.
func TestAPausedHolderDoesNotDeliverOnceItsLeaseIsOver(t *testing.T) {
	t.Parallel()
	const before, meanwhile, after = 5, 15, 5
	c := brokertest.Start(t)
	b := connectTo(t, Config{URL: "nats://" + c.Address})
	log := makeLog(t, b, true, "g")
	h := startHolder(t, c, log)
	all := numbered("r", before+meanwhile+after)
	for _, id := range all[:before] {
		publish(t, b, log, id)
		h.expect(t, id)
	}
	await.For(t, "acks", settled(t, b, log, "g"))
	h.pause(t)
	publish(t, b, log, all[before:before+meanwhile]...)
	sub := subscribe(t, b, log, "g", backend.Options{})
	for i, id := range all[before:] {
		if i == meanwhile {
			h.resume(t)
			publish(t, b, log, all[before+meanwhile:]...)
		}
		d := receive(t, sub)
		if string(d.Data) != id {
			t.Fatalf("received %q, want %q", d.Data, id)
		}
		ackAll(t, sub, d)
	}
	if more := h.end(t); len(more) > 0 {
		t.Errorf("the holder, whose lease was over, delivered %q", more)
	}
	await.For(t, "records", settled(t, b, log, "g"))
}

// A suspended subscriber's pull requests must expire with its lease, or the broker would keep sending records to it.
func TestWhatAPausedHolderHasAskedForDoesNotOutliveItsLease(t *testing.T) {
	t.Parallel()
	const before = 18 // after this many records, the child process has two pull requests open, for far more records than remain
	c := brokertest.Start(t)
	b := connectTo(t, Config{URL: "nats://" + c.Address})
	log := makeLog(t, b, true, "g")
	h := startHolder(t, c, log)
	all := numbered("r", before+2)
	for _, id := range all[:before] {
		publish(t, b, log, id)
		h.expect(t, id)
	}
	await.For(t, "acks", settled(t, b, log, "g"))
	h.pause(t)
	publish(t, b, log, all[before:]...)
	sub := subscribe(t, b, log, "g", backend.Options{})
	for _, id := range all[before:] {
		d := receive(t, sub)
		if string(d.Data) != id {
			t.Fatalf("received %q, want %q", d.Data, id)
		}
		ackAll(t, sub, d)
	}
	await.For(t, "records", settled(t, b, log, "g"))
}

func TestARecordThatWentBackDoesNotCountAsHeldUntilItIsHereAgain(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{URL: "nats://" + brokertest.Start(t).Address})
	log := makeLog(t, b, true, "g")
	publish(t, b, log, "1")
	sub := subscribe(t, b, log, "g", backend.Options{})
	slow := receive(t, sub)
	sub.order.stepDown() // simulate a missed lease renewal
	sub.mu.Lock()
	held := sub.holds(math.MaxUint64)
	sub.mu.Unlock()
	if held != 0 {
		t.Fatalf("%d records count as held, want none", held)
	}
	publish(t, b, log, "2")
	// The first record is still being processed, so Receive must not return it again.
	next := receive(t, sub)
	if string(next.Data) != "2" {
		t.Fatalf("received %q, want the second record", next.Data)
	}
	ackAll(t, sub, slow, next)
	await.For(t, "records", settled(t, b, log, "g"))
}
