package kafkabackend

import (
	"crypto/rand"
	"errors"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	_ "github.com/twmb/franz-go/pkg/kgo" // kfake needs a later one than its go.mod says
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/backendtest"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/freeport"
)

// startFake starts brokers in this process that end with the test.
func startFake(t testing.TB, brokers int, o ...kfake.Opt) *kfake.Cluster {
	t.Helper()
	c, err := kfake.NewCluster(append(o, kfake.NumBrokers(brokers))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// startEmptiable starts a broker. Calling empty replaces it with an empty broker at the same address.
func startEmptiable(t testing.TB, o ...kfake.Opt) (address string, empty func(testing.TB)) {
	t.Helper()
	address, err := freeport.Address() // a port that stays free while the broker restarts
	must(t, err)
	o = append(o, kfake.Ports(int(netip.MustParseAddrPort(address).Port())))
	fake := startFake(t, 1, o...)
	return address, func(t testing.TB) {
		t.Helper()
		fake.Close()
		fake = startFake(t, 1, o...)
	}
}

// TestFake runs the suite on kfake, which is faster than a real broker but less faithful.
func TestFake(t *testing.T) {
	backendtest.Run(t, func(t testing.TB) backendtest.Harness {
		address, empty := startEmptiable(t)
		h := newHarness(address)
		h.Empty = empty
		return h
	})
}

// TestThreeFakes runs the suite with partitions, group coordinators and our own topics spread over three brokers.
func TestThreeFakes(t *testing.T) {
	backendtest.Run(t, func(t testing.TB) backendtest.Harness {
		addresses := startFake(t, 3).ListenAddrs()
		var prefixes sync.Map
		return backendtest.Harness{
			Connect: func(t testing.TB) backend.Backend {
				prefix, _ := prefixes.LoadOrStore(t.Name(), "t-"+strings.ToLower(rand.Text()[:12]))
				return connect(t, Config{
					Brokers: addresses[:1], Prefix: prefix.(string), AckWait: testAckWait, Partitions: 4, Replicas: 3,
					Logger: traced(t),
				})
			},
			AwaitJoined: awaitJoined,
			Facts:       backendtest.Facts{AckWait: testAckWait, Patience: time.Minute},
		}
	})
}

// A partition's leader changes while records are published and received.
func TestPartitionsThatMoveLoseNothing(t *testing.T) {
	t.Parallel()
	const n = 400
	fakes := startFake(t, 3)
	b := connectTo(t, Config{Brokers: fakes.ListenAddrs(), Partitions: 2, Replicas: 3})
	log := makeLog(t, b, false, "g")
	topic := topicNamed(t, b, log)
	sub := subscribe(t, b, log, "g", backend.Options{})
	var moving sync.WaitGroup
	defer moving.Wait()
	stop := make(chan struct{})
	defer close(stop)
	moving.Go(func() {
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			case <-time.After(20 * time.Millisecond):
			}
			if err := fakes.MoveTopicPartition(topic, int32(i%2), int32(i/2%3)); err != nil {
				t.Error(err)
			}
		}
	})
	seen := make(map[string]bool)
	for i := range n {
		id := string(rune('a'+i%26)) + strings.Repeat("x", i/26)
		publish(t, b, log, id)
		seen[id] = false
		d := receive(t, sub)
		seen[string(d.Data)] = true
		must(t, sub.Ack(d))
	}
	for id, came := range seen {
		if !came {
			t.Errorf("%.5s… did not arrive", id)
		}
	}
	await.For(t, "lag", settledAll(t, b, log, "g"))
}

// Lagging brokers may not know a new topic, so a topic counts as deleted only when no broker knows it.
func TestATopicThatOneBrokerKnowsIsNotGone(t *testing.T) {
	t.Parallel()
	fakes := startFake(t, 3)
	b := connectTo(t, Config{Brokers: fakes.ListenAddrs(), Replicas: 3})
	topic := topicNamed(t, b, makeLog(t, b, false))
	leader := b.cluster.KnownLeaders(topic)[0]
	fakes.ControlKey(int16(kmsg.Metadata), func(r kmsg.Request) (kmsg.Response, error, bool) {
		asked := r.(*kmsg.MetadataRequest).Topics
		if fakes.CurrentNode() == leader || len(asked) != 1 || *asked[0].Topic != topic {
			return nil, nil, false
		}
		fakes.KeepControl()
		answer := r.ResponseKind().(*kmsg.MetadataResponse)
		unknown := kmsg.NewMetadataResponseTopic()
		unknown.Topic, unknown.ErrorCode = &topic, kerr.UnknownTopicOrPartition.Code
		answer.Topics = append(answer.Topics, unknown)
		return answer, nil, true
	})
	if b.cluster.UnknownToAll(ctxOf(t), topic) {
		t.Error("a topic that its leader knows counts as unknown")
	}
	if !b.cluster.UnknownToAll(ctxOf(t), "no-such-topic") {
		t.Error("a topic that does not exist counts as known")
	}
}

// A lagging broker reports a topic as unknown. That must not become ErrNotFound. Otherwise a move to another backend would
// conclude that no record is left, and delete the log.
func TestALogIsNotMissingBecauseOneAnswerDoesNotKnowItsTopic(t *testing.T) {
	t.Parallel()
	fake := startFake(t, 1)
	b := connectTo(t, Config{Brokers: fake.ListenAddrs(), Refresh: time.Hour})
	side := backend.SideLog(makeLog(t, b, false, "g"), "g", "dead-letters")
	must(t, backend.EnsureSideLog(ctxOf(t), b, side))
	publish(t, b, side, "waits")
	topic := topicNamed(t, b, side)
	fake.ControlKey(int16(kmsg.ListOffsets), func(r kmsg.Request) (kmsg.Response, error, bool) {
		if asked := r.(*kmsg.ListOffsetsRequest).Topics; len(asked) != 1 || asked[0].Topic != topic {
			return nil, nil, false
		}
		fake.KeepControl()
		answer := r.ResponseKind().(*kmsg.ListOffsetsResponse)
		answer.Topics = []kmsg.ListOffsetsResponseTopic{{
			Topic: topic, Partitions: []kmsg.ListOffsetsResponseTopicPartition{{ErrorCode: kerr.UnknownTopicOrPartition.Code}},
		}}
		return answer, nil, true
	})
	_, lag := b.Lag(ctxOf(t), side, "g")
	browse := b.Browse(ctxOf(t), side, backend.Position{}, func(*backend.Delivery) bool { return true })
	for _, err := range []error{lag, browse} {
		if errors.Is(err, backend.ErrNotFound) || !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("got %v, want ErrUnavailable", err)
		}
	}
}

// A side log can be deleted during Browse, for example if another process moves it to another backend while a slow replay reads it.
func TestALogThatIsDeletedWhileItIsBrowsedIsMissing(t *testing.T) {
	t.Parallel()
	c := Config{Brokers: startFake(t, 1).ListenAddrs(), Prefix: newPrefix(), Refresh: time.Hour}
	b, other := connectTo(t, c), connectTo(t, c)
	side := backend.SideLog(makeLog(t, b, false, "g"), "g", "dead-letters")
	must(t, backend.EnsureSideLog(ctxOf(t), b, side))
	for range 8 {
		publish(t, b, side, strings.Repeat("x", browseBytes/2))
	}
	remove := sync.OnceFunc(func() { must(t, other.DeleteLog(ctxOf(t), side)) })
	err := b.Browse(ctxOf(t), side, backend.Position{}, func(*backend.Delivery) bool { remove(); return true })
	if !errors.Is(err, backend.ErrNotFound) {
		t.Errorf("got %v, want ErrNotFound", err)
	}
}
