package kafkabackend

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

// settleSome publishes six records, and acks all but the second and the last.
func settleSome(t *testing.T, b *Backend, log string) {
	t.Helper()
	sub := subscribe(t, b, log, "g", backend.Options{})
	publish(t, b, log, "1", "2", "3", "4", "5", "6")
	for range 6 {
		if d := receive(t, sub); string(d.Data) != "2" && string(d.Data) != "6" {
			must(t, sub.Ack(d))
		}
	}
}

// wantSome checks that the two records that settleSome left are delivered, and no others.
func wantSome(t *testing.T, b *Backend, log string) {
	t.Helper()
	sub := subscribe(t, b, log, "g", backend.Options{})
	publish(t, b, log, "7")
	for _, want := range []string{"2", "6", "7"} {
		if d := receive(t, sub); string(d.Data) != want {
			t.Errorf("received %q, want %q", d.Data, want)
		}
	}
}

// This test's broker expires an unused group's offsets after a minute, instead of the default week.
func TestPositionsOutliveTheBrokersMemory(t *testing.T) {
	if testing.Short() {
		t.Skip("it starts a broker of its own, and waits for a minute")
	}
	t.Parallel()
	broker := kafkabroker.StartForTest(t, kafkabroker.Options{Properties: map[string]string{
		"offsets.retention.minutes": "1", "offsets.retention.check.interval.ms": "500",
	}})
	c := Config{Brokers: []string{broker.Address}, Prefix: newPrefix()}
	b := connect(t, c)
	log := makeLog(t, b, false, "g")
	settleSome(t, b, log)
	_, g, err := b.catalog.findGroup(ctxOf(t), log, "g")
	must(t, err)
	closeBackend(t, b)
	other := client(t, broker.Address)
	for begun := time.Now(); ; time.Sleep(time.Second) {
		r := kmsg.NewListGroupsRequest()
		answer, err := r.RequestWith(t.Context(), other)
		must(t, err)
		known := false
		for _, listed := range answer.Groups {
			known = known || listed.Group == b.groupOf(g)
		}
		if !known {
			break
		}
		if time.Since(begun) > 3*time.Minute {
			t.Fatal("the broker does not forget the group")
		}
	}
	wantSome(t, connectTo(t, c), log)
}

// An idle group's positions are saved while the process runs, so they survive a crash.
func TestPositionsAreSavedWhileAGroupRests(t *testing.T) {
	t.Parallel()
	address := startFake(t, 1).ListenAddrs()[0]
	c := Config{Brokers: []string{address}, Prefix: newPrefix(), AckWait: time.Second}
	dying, p := c, brokertest.StartProxy(t, address)
	dying.Refresh, dying.Dial = 20*time.Millisecond, through(p)
	b := connectTo(t, dying)
	log := makeLog(t, b, false, "g")
	settleSome(t, b, log)
	_, g, err := b.catalog.findGroup(ctxOf(t), log, "g")
	must(t, err)
	await.For(t, "save", func() error {
		at := b.catalog.savedOf(g.ID)
		if len(at) != 1 {
			return fmt.Errorf("%v is saved", at)
		}
		// The saved position must cover all acks, not only those up to an earlier save.
		p, err := decodePosition(at[0].Offset, at[0].Metadata)
		if want := []int64{2, 3, 4}; err != nil || p.prefix != 1 || !slices.Equal(p.acked, want) {
			return fmt.Errorf("%+v is saved, %v, want 1 and %v", p, err, want)
		}
		return nil
	})
	p.Cut()
	next := connectTo(t, c)
	next.deleteGroups(ctxOf(t), []string{next.groupOf(g)})
	wantSome(t, next, log)
}

// An offset committed to Kafka wins over the backup in the catalog, because the commit is newer or was rewound on purpose.
func TestACommittedPositionComesFirst(t *testing.T) {
	t.Parallel()
	c := Config{Brokers: startFake(t, 1).ListenAddrs(), Prefix: newPrefix()}
	b := connect(t, c)
	log := makeLog(t, b, false, "g")
	settleSome(t, b, log)
	l, g, err := b.catalog.findGroup(ctxOf(t), log, "g")
	must(t, err)
	closeBackend(t, b)
	b = connectTo(t, c)
	must(t, b.commitPositions(ctxOf(t), l, g, map[int32]position{0: {prefix: 0}}))
	if d := receive(t, subscribe(t, b, log, "g", backend.Options{})); string(d.Data) != "1" {
		t.Errorf("received %q, want the first", d.Data)
	}
}

// Saved positions are deleted with their group.
func TestSavedPositionsAreNotLeftBehind(t *testing.T) {
	t.Parallel()
	c := Config{Brokers: startFake(t, 1).ListenAddrs(), Prefix: newPrefix()}
	b := connectTo(t, c)
	for _, whole := range []bool{false, true} {
		log := makeLog(t, b, false, "g")
		sub := subscribe(t, b, log, "g", backend.Options{})
		publish(t, b, log, "1")
		must(t, sub.Ack(receive(t, sub)))
		must(t, sub.Close())
		if n := len(b.catalog.saved); n != 1 {
			t.Errorf("%d positions are saved, want 1", n)
		}
		if whole {
			must(t, b.DeleteLog(ctxOf(t), log))
		} else {
			must(t, b.DeleteGroup(ctxOf(t), log, "g"))
		}
		if n := len(b.catalog.saved); n != 0 {
			t.Errorf("%d positions are left", n)
		}
	}
}
