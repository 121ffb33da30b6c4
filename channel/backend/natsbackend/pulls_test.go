package natsbackend

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// With replicas, a pull request's records can arrive after the status message that ends the request.
func TestAStatusThatOvertakesRecordsDoesNotAskForMore(t *testing.T) {
	t.Parallel()
	now := time.Now()
	var d pulls
	d.open = []pull{{id: 1, batch: 4, left: 3}, {id: 2, batch: 4, left: 4}}
	d.asked = 7
	if _, known, ended := d.ended(1, 1, now); !known || ended {
		t.Fatalf("known %v, ended %v: two records are on their way", known, ended)
	}
	if d.asked != 6 {
		t.Errorf("%d are asked for, want 6", d.asked)
	}
	d.received(0, now)
	d.received(0, now)
	if len(d.open) != 1 || d.open[0].id != 2 || d.asked != 4 {
		t.Errorf("pulls %v, %d asked for; want the second with 4", d.open, d.asked)
	}
	if _, known, ended := d.ended(2, 1<<40, now); !known || !ended || d.asked != 0 || len(d.open) > 0 {
		t.Errorf("known %v, ended %v, pulls %v, %d asked for; want nothing", known, ended, d.open, d.asked)
	}
	if _, known, _ := d.ended(1, 0, now); known {
		t.Error("a request that is over is known")
	}
}

// A pull request sent just after its consumer was deleted gets no response.
func TestARequestThatCrossesADeletionDoesNotLeaveReceiveWaiting(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{})})
	log := makeLog(t, b, false, "g")
	sub := subscribe(t, b, log, "g", backend.Options{})
	sub.mu.Lock()
	sub.forget()
	b.rejoin(sub) // makes the broker drop the open pull requests
	if err := b.js.DeleteConsumer(ctxOf(t), sub.stream, sub.consumer); err != nil {
		t.Fatal(err)
	}
	sub.ask()
	sub.mu.Unlock()
	_, err := sub.Receive(ctxOf(t))
	wantError(t, "Receive", err, backend.ErrNotFound)
}

// The broker reports four unacked records up to sequence 8. This subscriber has only records 9 to 12, so all four are missing.
func TestNewerRecordsDoNotStandInForThoseThatAreMissing(t *testing.T) {
	t.Parallel()
	m := &member{held: map[uint64]*holding{9: {}, 10: {}, 11: {}, 12: {}}}
	o := &order{m: m}
	if n := o.countMissing(4, jetstream.SequenceInfo{Consumer: 8, Stream: 8}); n != 4 {
		t.Errorf("%d records are missing, want 4", n)
	}
}

// Delivery must continue when records use up a pull request's byte limit exactly. The test tries many sizes to hit that case.
func TestRecordsOfAnySizeKeepComing(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{})})
	log := makeLog(t, b, false, "g")
	const sizes, each = 400, 24
	for size := range sizes {
		for range each {
			publish(t, b, log, strings.Repeat(".", size))
		}
	}
	sub := subscribe(t, b, log, "g", backend.Options{Window: 256, Buffer: smallBuffer})
	for range sizes * each {
		ackAll(t, sub, receive(t, sub))
	}
}
