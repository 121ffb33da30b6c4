package natsbackend

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// skip leaves the consumer as a lost state would: the records are stored, but not pending.
func skip(t *testing.T, b *Backend, records ...*backend.Delivery) {
	t.Helper()
	for _, d := range records {
		_, err := b.nc.RequestWithContext(ctxOf(t), d.Token.(*holding).reply, ack)
		noError(t, err)
	}
}

func TestSkipped_SideLogs(t *testing.T) {
	t.Parallel()
	config := oneStream(brokertest.StartCluster(t))
	config.AckWait = time.Second
	b := connectTo(t, config)
	// received returns a new side log whose subscriber has received r0 to r3.
	received := func(t *testing.T, purpose string) (string, *member, []*backend.Delivery) {
		side := backend.SideLog(makeLog(t, b, false, "g"), "g", purpose)
		noError(t, backend.EnsureSideLog(ctxOf(t), b, side))
		publish(t, b, side, numbered("r", 4)...)
		s := subscribe(t, b, side, "g", backend.Options{})
		return side, s, receiveSome(t, s, 4)
	}
	// lose makes the consumer skip a record whose delivery has not reached the subscriber.
	lose := func(t *testing.T, s *member, d *backend.Delivery) {
		skip(t, b, d)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.held, d.Offset)
	}

	t.Run("skipped records count as lag, and are listed", func(t *testing.T) {
		side, s, held := received(t, "retry-ordered")
		skip(t, b, held...)
		noError(t, s.Close())
		if lag, err := b.Lag(ctxOf(t), side, "g"); err != nil || lag.Records == 0 || !lag.Oldest.Equal(held[0].Stored) {
			t.Errorf("the lag is %+v: %v", lag, err)
		}
		listed := 0
		noError(t, b.BrowseGroup(ctxOf(t), side, "g", backend.Position{}, func(*backend.Delivery) bool { listed++; return true }))
		if listed != len(held) {
			t.Errorf("%d of %d records are listed", listed, len(held))
		}
	})

	t.Run("a new leader delivers skipped records in order, also above the ack floor", func(t *testing.T) {
		side, s, held := received(t, "retry-ordered")
		skip(t, b, held[0], held[2])
		noError(t, s.Close())
		publish(t, b, side, "r4")
		s = subscribe(t, b, side, "g", backend.Options{})
		for _, want := range numbered("r", 5) {
			d := receive(t, s)
			if string(d.Data) != want || want != "r4" && !d.Redelivered {
				t.Fatalf("received %s (redelivered: %t), want %s", d.Data, d.Redelivered, want)
			}
			ackAll(t, s, d)
		}
		awaitStored(t, b, side)
	})

	t.Run("a subscriber gets a skipped record without a reset", func(t *testing.T) {
		for _, purpose := range []string{"retry-2s", "retry-ordered"} {
			side, s, held := received(t, purpose)
			resets, err := b.nc.SubscribeSync(b.shards[0].api("CONSUMER.RESET") + "." + s.consumer)
			noError(t, err)
			lose(t, s, held[0])
			ackAll(t, s, receive(t, s))
			awaitStored(t, b, side, "r1", "r2", "r3")
			if _, err := resets.NextMsg(0); err == nil {
				t.Errorf("the busy consumer of %s was reset", purpose)
			}
		}
	})

	t.Run("a consumer without subscribers is reset", func(t *testing.T) {
		side, s, held := received(t, "dead-letters")
		skip(t, b, held...)
		noError(t, s.Close())
		await.For(t, "the consumer to count the records", left(t, b, side, "g", 4))
	})

	t.Run("an acked record that is still stored is deleted", func(t *testing.T) {
		side, s, held := received(t, "retry-2s")
		h := held[1].Token.(*holding)
		s.mu.Lock()
		delete(s.held, h.meta.sequence)
		s.recentAcks.add(&h.meta)
		s.turned = time.Now().Add(time.Hour) // keep the ack in memory
		s.mu.Unlock()
		awaitStored(t, b, side, "r0", "r2", "r3")
	})

	t.Run("a log whose consumer is not listed is not purged", func(t *testing.T) {
		side, s, _ := received(t, "retry-2s")
		shard := &connectIdle(t, config).shards[0]
		stream, err := shard.info(ctxOf(t), s.entry.subject)
		noError(t, err)
		stream.State.Bytes = stream.State.Msgs * largeLog // a large log is purged at once
		for range 3 {
			log, err := shard.trim.trimLog(ctxOf(t), stream, s.entry.subject, nil)
			noError(t, err)
			shard.trim.logs = map[string]trimmedLog{s.entry.subject: log}
		}
		if got := stored(t, b, side); len(got) != 4 {
			t.Errorf("the log has %q, want 4 records", got)
		}
	})
}

func TestSkipped_ALeaderThatHasForgottenHeldRecordsIsReplaced(t *testing.T) {
	t.Parallel()
	c := brokertest.StartCluster(t)
	config := oneStream(c[:1])
	config.OnlyURL = true
	b := connectTo(t, config)
	records := numbered("r", 3)
	// The ack floor passes the records of the first log. In the second log r0 stays pending, so only the count is wrong.
	logs := []string{makeLog(t, b, false, "g"), makeLog(t, b, true, "g")}
	c.AwaitReplicas(t)
	c.Elect(t, c[0])
	c[2].Stop()
	var members []*member
	for pending, log := range logs {
		publish(t, b, log, records...)
		s := subscribe(t, b, log, "g", backend.Options{})
		held := receiveSome(t, s, 3)
		members = append(members, s)

		// The state file has the ack floor, the last delivery, the pending records relative to the floor, and the redeliveries.
		numbers := []uint64{3, held[2].Offset, 3, held[2].Offset, 0, 0}
		if pending == 1 {
			numbers = []uint64{0, 0, 3, held[2].Offset, 1, 2 * uint64(time.Now().Unix()), held[0].Offset, 1, 0, 0}
		}
		state := []byte{22, 2}
		for _, n := range numbers {
			state = binary.AppendUvarint(state, n)
		}
		replicas, _ := filepath.Glob(filepath.Join(t.TempDir(), "../*/jetstream/*/streams/*/obs", s.consumer)) // in the order of the nodes
		noError(t, os.WriteFile(filepath.Join(replicas[2], "o.dat"), state, 0o600))
	}
	c[2].Restart(t)
	c.AwaitReplicas(t)
	c.Elect(t, c[2])
	for n, s := range members {
		await.For(t, "a leader that knows the records", func() error {
			i, err := b.consumerInfo(ctxOf(t), 0, s.consumer)
			if err == nil && i.NumAckPending != len(records) {
				err = fmt.Errorf("%d records are pending, and %q are stored", i.NumAckPending, stored(t, b, logs[n]))
			}
			return err
		})
		noError(t, s.Close())
		receiveSome(t, subscribe(t, b, logs[n], "g", backend.Options{}), len(records))
	}
}
