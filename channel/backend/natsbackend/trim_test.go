package natsbackend

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// awaitStored waits until the stream has exactly these records of a log.
func awaitStored(t *testing.T, b *Backend, log string, want ...string) {
	t.Helper()
	await.For(t, "settled records to be removed", func() error {
		if got := stored(t, b, log); !slices.Equal(got, want) {
			return fmt.Errorf("the stream has %q, want %q", got, want)
		}
		return nil
	})
}

func stored(t *testing.T, b *Backend, log string) (data []string) {
	t.Helper()
	await.Through(t, backend.ErrUnavailable, "the records", func() error {
		data = nil
		return b.Browse(ctxOf(t), log, backend.Position{}, func(d *backend.Delivery) bool {
			data = append(data, string(d.Data))
			return true
		})
	})
	return data
}

func receiveSome(t *testing.T, s backend.Subscription, n int) (all []*backend.Delivery) {
	t.Helper()
	for range n {
		all = append(all, receive(t, s))
	}
	return all
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestTrim(t *testing.T) {
	t.Parallel()
	config := oneStream(brokertest.StartCluster(t))
	config.AckWait = time.Second
	b := connectTo(t, config)
	records := numbered("r", 6)

	t.Run("the slowest consumer decides, also another program's", func(t *testing.T) {
		log, unread := makeLog(t, b, false, "quick", "slow"), makeLog(t, b, false)
		stream, _ := subjectOf(t, b, log)
		foreign, err := b.js.CreateConsumer(ctxOf(t), stream, jetstream.ConsumerConfig{Durable: "foreign", FilterSubject: "sidestep.log.*"})
		noError(t, err)
		publish(t, b, log, records...)
		publish(t, b, unread, "for nobody")
		quick, slow := subscribe(t, b, log, "quick", backend.Options{}), subscribe(t, b, log, "slow", backend.Options{})
		ackAll(t, quick, receiveSome(t, quick, 6)...)
		ackAll(t, slow, receiveSome(t, slow, 4)...)
		m, err := foreign.Next()
		noError(t, err)
		noError(t, m.Ack())
		awaitStored(t, b, log, records[1:]...)
		noError(t, b.js.DeleteConsumer(ctxOf(t), stream, "foreign"))
		awaitStored(t, b, log, records[4:]...)
		awaitStored(t, b, unread)
	})

	t.Run("a long call keeps no settled records", func(t *testing.T) {
		log := makeLog(t, b, false, "a", "b")
		publish(t, b, log, records...)
		for group, slow := range map[string]int{"a": 0, "b": 3} {
			s := subscribe(t, b, log, group, backend.Options{})
			ackAll(t, s, slices.Delete(receiveSome(t, s, 6), slow, slow+1)...)
		}
		noError(t, b.BrowseGroup(ctxOf(t), log, "b", backend.Position{}, func(d *backend.Delivery) bool {
			if string(d.Data) != "r3" {
				t.Errorf("%s is settled, and was shown", d.Data)
			}
			return true
		}))
		awaitStored(t, b, log, "r0", "r3")
		await.For(t, "the lag", left(t, b, log, "a", 1))
	})

	t.Run("a log with a stalled consumer is trimmed without a purge", func(t *testing.T) {
		log := makeLog(t, b, false, "g")
		publish(t, b, log, records...)
		s := subscribe(t, b, log, "g", backend.Options{})
		purges, err := b.nc.SubscribeSync(b.shards[0].api("STREAM.PURGE"))
		noError(t, err)
		ackAll(t, s, receiveSome(t, s, 6)[:5]...)
		noError(t, s.Close()) // The server would count a progress report on r5 as a recent delivery.
		awaitStored(t, b, log, "r5")
		if m, err := purges.NextMsg(0); err == nil && strings.Contains(string(m.Data), s.entry.subject) {
			t.Errorf("it was purged: %s", m.Data)
		}
	})

	t.Run("a side log has lost its settled records when the member has closed", func(t *testing.T) {
		side := backend.SideLog(makeLog(t, b, false, "g"), "g", "dead-letters")
		noError(t, backend.EnsureSideLog(ctxOf(t), b, side))
		publish(t, b, side, records...)
		s := subscribe(t, b, side, "g", backend.Options{})
		ackAll(t, s, receiveSome(t, s, 6)[1:5]...)
		noError(t, s.Close())
		if got := stored(t, b, side); !slices.Equal(got, []string{"r0", "r5"}) {
			t.Errorf("the side log has %q, want r0 and r5", got)
		}
		await.For(t, "the lag", left(t, b, side, "g", 2))
	})

	t.Run("a side log's records are delivered again if its consumer forgets them", func(t *testing.T) {
		for _, purpose := range []string{"retry-2s", "retry-ordered"} {
			side := backend.SideLog(makeLog(t, b, false, "g"), "g", purpose)
			noError(t, backend.EnsureSideLog(ctxOf(t), b, side))
			publish(t, b, side, records...)
			s := subscribe(t, b, side, "g", backend.Options{})
			held := receiveSome(t, s, 6)
			ackAll(t, s, held[0], held[3])
			skip(t, b, held...)
			noError(t, s.Close())
			s = subscribe(t, b, side, "g", backend.Options{})
			wantReceived(t, s, "r1", "r2", "r4", "r5")
		}
	})

	t.Run("a held record that another subscriber has acked is removed after an election", func(t *testing.T) {
		log := makeLog(t, b, false, "g")
		publish(t, b, log, "delivered twice")
		skip(t, b, receive(t, subscribe(t, b, log, "g", backend.Options{})))
		awaitStored(t, b, log)
	})

	t.Run("a record with the sequence of a lost one is not deleted", func(t *testing.T) {
		log := makeLog(t, b, false, "g")
		publish(t, b, log, "new")
		d := receive(t, subscribe(t, b, log, "g", backend.Options{}))
		noError(t, b.shards[0].deleteRecords(ctxOf(t), []recordID{{d.Offset, d.Stored.Add(-time.Minute).UnixNano()}}))
		awaitStored(t, b, log, "new")
	})

	t.Run("an ordered log keeps its order when a purge delays records that were given back", func(t *testing.T) {
		log := makeLog(t, b, true, "g")
		publish(t, b, log, records[:4]...)
		s := subscribe(t, b, log, "g", backend.Options{})
		first := receiveSome(t, s, 4)[0]
		ackAll(t, s, first)
		noError(t, s.Close())
		publish(t, b, log, records[4:]...)
		_, err := b.shards[0].purge(ctxOf(t), s.entry.subject, first.Offset, 0)
		noError(t, err)
		for i, d := range receiveSome(t, subscribe(t, b, log, "g", backend.Options{}), 5) {
			if string(d.Data) != records[i+1] {
				t.Errorf("received %s, want %s", d.Data, records[i+1])
			}
		}
	})
}
