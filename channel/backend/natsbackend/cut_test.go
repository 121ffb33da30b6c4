package natsbackend

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/backendtest"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// cuttable connects through a proxy, which the test can use to cut the connection.
func cuttable(t testing.TB, c *brokertest.Broker) (*Backend, *brokertest.Proxy) {
	t.Helper()
	p := brokertest.StartProxy(t, c.Address)
	return connectTo(t, Config{URL: "nats://" + p.Address()}), p
}

// cutOff cuts the connection and waits until b has noticed.
func cutOff(t testing.TB, b *Backend, p *brokertest.Proxy) {
	t.Helper()
	p.Cut()
	await.For(t, "connection that is cut", func() error {
		if b.nc.IsConnected() {
			return errors.New("still connected")
		}
		return nil
	})
}

// mend restores the connection, and waits until b and the given members have handled the reconnect.
func mend(t testing.TB, b *Backend, p *brokertest.Proxy, members ...*member) {
	t.Helper()
	inboxes := make([]string, len(members))
	for i, m := range members {
		inboxes[i] = m.inboxNow()
	}
	p.Mend()
	for i, m := range members {
		await.For(t, "member that has reconnected", func() error {
			if m.inboxNow() == inboxes[i] {
				return errors.New("not yet")
			}
			return nil
		})
	}
	if err := b.nc.FlushWithContext(ctxOf(t)); err != nil {
		t.Fatal(err)
	}
}

func (m *member) inboxNow() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.inbox
}

func TestAcksWhileCutOffAreNotForgotten(t *testing.T) {
	t.Parallel()
	const records = 10
	c := brokertest.Start(t)
	b, p := cuttable(t, c)
	log := makeLog(t, b, false, "g")
	sub := subscribe(t, b, log, "g", backend.Options{Window: records})
	publish(t, b, log, numbered("", records)...)
	var ds []*backend.Delivery
	for range records {
		ds = append(ds, receive(t, sub))
	}
	cutOff(t, b, p)
	ackAll(t, sub, ds...)
	mend(t, b, p, sub)
	other := connectTo(t, Config{URL: "nats://" + c.Address})
	await.For(t, "acks", settled(t, other, log, "g"))
	publish(t, other, log, "next")
	if d := receive(t, sub); string(d.Data) != "next" {
		t.Fatalf("received %q, redelivered %v; want the record that was published last", d.Data, d.Redelivered)
	}
}

// The broker does not know that a process has vanished, and serves its pull requests until they expire.
func TestARecordIsNotRedeliveredToItsSilentHolder(t *testing.T) {
	t.Parallel()
	c := brokertest.Start(t)
	for name, window := range map[string]int{"request from before the record": defaultWindow, "request from after the record": 2} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b, p := cuttable(t, c)
			other := connectTo(t, Config{URL: "nats://" + c.Address})
			log := makeLog(t, b, false, "g")
			holder := subscribe(t, b, log, "g", backend.Options{Window: window})
			publish(t, b, log, "held")
			receive(t, holder)
			if err := b.nc.FlushWithContext(ctxOf(t)); err != nil {
				t.Fatal(err)
			}
			p.Poison("timeout", map[string]int64{"timeout": 0}) // drops all data, and keeps the connection open
			defer p.Clear()
			d := receive(t, subscribe(t, other, log, "g", backend.Options{}))
			if n := d.Token.(*holding).meta.delivered; n != 2 {
				t.Errorf("the other member got delivery %d of the record, want delivery 2", n)
			}
		})
	}
}

// Reconnecting must not let a subscription exceed its window, although its old pull requests may still be open on the broker.
func TestACutDoesNotHaveAMemberHoldMoreThanItsWindow(t *testing.T) {
	t.Parallel()
	const window, cuts, records = 4, 3, 40
	c := brokertest.Start(t)
	b, p := cuttable(t, c)
	log := makeLog(t, b, false, "g")
	sub := subscribe(t, b, log, "g", backend.Options{Window: window})
	for range cuts {
		cutOff(t, b, p)
		mend(t, b, p, sub)
	}
	other := connectTo(t, Config{URL: "nats://" + c.Address})
	publish(t, other, log, numbered("", records)...)
	for range records {
		d := receive(t, sub)
		// Flush, so that the records already sent by the broker reach the client.
		if err := b.nc.FlushWithContext(ctxOf(t)); err != nil {
			t.Fatal(err)
		}
		// Poll, because the broker may briefly count both an acked record and the next delivery as unacked.
		await.For(t, "window", func() error {
			i, err := other.consumerInfo(ctxOf(t), sub.entry.shard, sub.consumer)
			if err == nil && i.NumAckPending > window {
				err = fmt.Errorf("%d records are with the member, its window is %d", i.NumAckPending, window)
			}
			return err
		})
		ackAll(t, sub, d)
	}
}

// An ordered log's active subscriber is disconnected mid-stream. Its successor must continue in order.
func TestACutLeaderDoesNotBreakTheOrder(t *testing.T) {
	t.Parallel()
	const records = 60
	c := brokertest.Start(t)
	a, p := cuttable(t, c)
	b := connectTo(t, Config{URL: "nats://" + c.Address})
	log := makeLog(t, a, true, "g")
	for i := range records {
		r := &backend.Record{Key: fmt.Sprint(i % 3), Data: []byte(fmt.Sprint(i))}
		if err := b.Publish(ctxOf(t), log, r); err != nil {
			t.Fatal(err)
		}
	}
	leader := subscribe(t, a, log, "g", backend.Options{Window: 16})
	first := receive(t, leader)
	follower := subscribe(t, b, log, "g", backend.Options{Window: 16})
	ackAll(t, leader, first)
	handled := map[string]int{first.Key: 0}
	for range records / 3 {
		d := receive(t, leader)
		checkOrder(t, handled, d)
		ackAll(t, leader, d)
	}
	held := []*backend.Delivery{receive(t, leader), receive(t, leader)}
	cutOff(t, a, p)
	ackAll(t, leader, held...) // these acks cannot reach the broker
	for handled["0"] < records-3 || handled["1"] < records-2 || handled["2"] < records-1 {
		d := receive(t, follower)
		checkOrder(t, handled, d)
		ackAll(t, follower, d)
	}
	await.For(t, "records", settled(t, b, log, "g"))
}

// checkOrder checks that each key's records are first delivered in log order.
func checkOrder(t *testing.T, handled map[string]int, d *backend.Delivery) {
	t.Helper()
	var n int
	if _, err := fmt.Sscan(string(d.Data), &n); err != nil {
		t.Fatal(err)
	}
	last, seen := handled[d.Key]
	switch {
	case seen && n <= last: // a redelivery
	case seen && n != last+3, !seen && n > 2:
		t.Fatalf("key %s: record %d came after %d", d.Key, n, last)
	default:
		handled[d.Key] = n
	}
}

// The connection is slowed down, cut and restored mid-stream, and then slowed down again.
func TestASlowAndBrokenConnectionLosesNoRecord(t *testing.T) {
	t.Parallel()
	c := brokertest.Start(t)
	var loads []*backendtest.Load
	var proxies []*brokertest.Proxy
	for _, ordered := range []bool{false, true} {
		b, p := cuttable(t, c)
		loads, proxies = append(loads, backendtest.StartLoad(t, b, ordered)), append(proxies, p)
	}
	each := func(do func(*brokertest.Proxy)) {
		for _, p := range proxies {
			do(p)
		}
	}
	for range 2 {
		goesOn(t, loads, 20)
		// Records, acks and confirmations arrive in pieces.
		each(func(p *brokertest.Proxy) { p.Poison("slicer", map[string]int64{"average_size": 100, "delay": 3000}) })
		goesOn(t, loads, 10)
		each((*brokertest.Proxy).Cut)
		time.Sleep(50 * time.Millisecond) // long enough for some reconnect attempts to fail
		each((*brokertest.Proxy).Mend)
		goesOn(t, loads, 10)
		each((*brokertest.Proxy).Clear)
	}
	for _, l := range loads {
		l.Finish(t)
	}
}

// goesOn waits until each load has processed the given number of additional records.
func goesOn(t *testing.T, loads []*backendtest.Load, more int) {
	t.Helper()
	for _, l := range loads {
		l.GoesOn(t, more)
	}
}

// Under each kind of network fault, no record may be lost or reordered, and delivery must resume afterwards.
func TestATroubledConnectionLosesNoRecord(t *testing.T) {
	t.Parallel()
	c := brokertest.Start(t)
	for _, ordered := range []bool{false, true} {
		t.Run(fmt.Sprint("ordered ", ordered), func(t *testing.T) {
			t.Parallel()
			b, p := cuttable(t, c)
			l := backendtest.StartLoad(t, b, ordered)
			for _, trouble := range brokertest.Troubles() {
				l.GoesOn(t, 20)
				p.Poison(trouble.Kind, trouble.Attributes)
				if trouble.Breaks {
					await.For(t, trouble.Kind, func() error {
						if b.nc.IsConnected() {
							return errors.New("still connected")
						}
						return nil
					})
				} else {
					l.GoesOn(t, 10)
				}
				p.Clear()
				l.GoesOn(t, 10)
			}
			l.Finish(t)
		})
	}
}

// A node that has fallen silent still claims its clients' inboxes, so the cluster would send it the records for such a request.
func TestNoPullRequestNamesAnInboxFromBeforeAReconnect(t *testing.T) {
	t.Parallel()
	c := brokertest.Start(t)
	b, p := cuttable(t, c)
	log := makeLog(t, b, false, "g")
	sub := subscribe(t, b, log, "g", backend.Options{})
	old := sub.inboxNow()
	// The client library calls its handlers later, from another goroutine. A tick may come first.
	b.nc.SetReconnectHandler(func(*nats.Conn) {
		sub.disconnected()
		sub.tend(time.Now())
		b.reconnected()
	})
	cutOff(t, b, p)
	other := connectTo(t, Config{URL: "nats://" + c.Address})
	requests, err := other.nc.SubscribeSync(b.next + ">")
	if err != nil || other.nc.Flush() != nil {
		t.Fatal(err)
	}
	mend(t, b, p, sub)
	request, err := requests.NextMsg(testTimeout)
	if err != nil {
		t.Fatal(err)
	}
	if strings.HasPrefix(request.Reply, old) {
		t.Errorf("the first pull request after the reconnect names the old inbox %s", old)
	}
	publish(t, other, log, "next")
	ackAll(t, sub, receive(t, sub))
}
