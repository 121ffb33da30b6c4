package natsbackend

import (
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// A new leader must deliver in order even if the former leader's acks arrive late. A plain NATS client plays the former leader.
func TestOrder_LateAcksOfAFormerLeaderHideNoMissingRecord(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{}), AckWait: 4 * time.Second})
	log := makeLog(t, b, true, "g")
	publish(t, b, log, numbered("r", 6)...)
	e, _ := b.catalog.lastSeen(log)
	former, err := b.js.Consumer(ctxOf(t), b.names.shardStream(e.shard), consumer(e.Incarnation, "g"))
	noError(t, err)
	held := make([]jetstream.Msg, 4)
	for i := range held {
		held[i], err = former.Next()
		noError(t, err)
	}
	for _, m := range held[:2] {
		noError(t, m.Nak())
	}
	s := subscribe(t, b, log, "g", backend.Options{})
	await.For(t, "the new leader to hold r0, r1, r4 and r5", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return len(s.held) >= 4
	})
	for _, m := range held[:2] {
		noError(t, b.nc.Publish(m.Reply(), ack))
	}
	var got []string
	for !slices.Contains(got, "r3") {
		got = append(got, string(receive(t, s).Data))
	}
	if !slices.IsSorted(got) {
		t.Errorf("received %q", got)
	}
}
