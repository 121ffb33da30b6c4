package natsserver

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestTheConsumersOfABusyStreamWriteTheirPositionsOnceInATurn(t *testing.T) {
	t.Parallel()
	s, js := startUntended(t, jetstream.StreamConfig{Discard: jetstream.DiscardNew})
	consumer, err := js.CreateConsumer(t.Context(), "s", jetstream.ConsumerConfig{Durable: "c"})
	if err == nil { // also add an in-memory consumer, which has no state file
		_, err = js.CreateConsumer(t.Context(), "s", jetstream.ConsumerConfig{Durable: "m", MemoryStorage: true})
	}
	if err != nil {
		t.Fatal(err)
	}
	p := positionsOf(fileStreamsOf(s)[0].files)
	turn := func(busy bool) {
		for range callsOfATurn {
			p.tend(busy)
		}
	}
	advance := func() {
		t.Helper()
		if _, err := js.Publish(t.Context(), "s", nil); err != nil {
			t.Fatal(err)
		}
		m, err := consumer.Next()
		if err == nil {
			err = m.DoubleAck(t.Context())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	position := filepath.Join(s.StoreDir(), server.DEFAULT_GLOBAL_ACCOUNT, "streams", "s", "obs", "c", "o.dat")
	awaitWritten := func(when string) {
		t.Helper()
		await.For(t, "the position "+when, func() bool {
			written, _ := os.ReadFile(position)
			return slices.ContainsFunc(*p.consumers, func(c server.ConsumerStore) bool {
				state, _ := c.EncodedState()
				return c.Type() == server.FileStorage && bytes.Equal(state, written)
			})
		})
	}

	p.calls = 0
	turn(true)
	advance()
	if len(p.paced) != 1 {
		t.Fatalf("%d consumers are paced, want the one with a file", len(p.paced))
	}
	for _, c := range p.paced {
		if len(*c.changed) == 0 {
			t.Error("the consumer has woken its writer by itself")
		}
	}
	turn(true)
	awaitWritten("after a turn")
	advance()
	turn(false)
	awaitWritten("once the stream has come to rest")
	advance()
	awaitWritten("of a stream at rest")
}
