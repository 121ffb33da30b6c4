package kafkabackend

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

func skipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("waits for request timeouts")
	}
}

// answerMetadata has the brokers list only broker 0, and name the given leader for every topic. It leaves requests for topic IDs alone.
func answerMetadata(fakes *kfake.Cluster, leader int32) {
	address := netip.MustParseAddrPort(fakes.ListenAddrs()[0])
	fakes.ControlKey(int16(kmsg.Metadata), func(r kmsg.Request) (kmsg.Response, error, bool) {
		fakes.KeepControl()
		answer := r.ResponseKind().(*kmsg.MetadataResponse)
		answer.Brokers = []kmsg.MetadataResponseBroker{{Host: address.Addr().String(), Port: int32(address.Port())}}
		for _, topic := range r.(*kmsg.MetadataRequest).Topics {
			answer.Topics = append(answer.Topics, kmsg.MetadataResponseTopic{Topic: topic.Topic, Partitions: []kmsg.MetadataResponseTopicPartition{{Leader: leader}}})
		}
		return answer, nil, r.GetVersion() < 10
	})
}

// A broker without a controller answers every fetch with no records and no error.
func TestReadersLeaveADeposedLeader(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	fakes := startFake(t, 2)
	b := connectTo(t, Config{Brokers: fakes.ListenAddrs(), RequestTimeout: 3 * time.Second, AckWait: testAckWait})
	log := makeLog(t, b, false, "g")
	topics := []string{topicNamed(t, b, log), b.catalog.reader.Partition.Topic, b.peers.reader.Partition.Topic}
	moveTo := func(broker int32) {
		for _, topic := range topics {
			must(t, fakes.MoveTopicPartition(topic, 0, broker))
		}
	}
	moveTo(1)
	sub := subscribe(t, b, log, "g", backend.Options{})
	publish(t, b, log, "before")
	receive(t, sub)
	fetched := make(chan struct{}, 1)
	fakes.ControlKey(int16(kmsg.Fetch), func(r kmsg.Request) (kmsg.Response, error, bool) {
		if fakes.KeepControl(); fakes.CurrentNode() != 1 {
			return nil, nil, false
		}
		if slices.ContainsFunc(r.(*kmsg.FetchRequest).Topics, func(f kmsg.FetchRequestTopic) bool { return f.Topic == topics[0] }) && len(fetched) == 0 {
			fetched <- struct{}{}
		}
		time.Sleep(5 * time.Millisecond)
		return r.ResponseKind(), nil, true
	})
	await.For(t, "an empty fetch", func() bool { return len(fetched) > 0 })
	moveTo(0)
	answerMetadata(fakes, 0)
	publish(t, b, log, "after")
	if d := receive(t, sub); string(d.Data) != "after" {
		t.Errorf("got %q", d.Data)
	}
}

// A leader that becomes a follower must send its readers away. If they stayed, they would get nothing once it lost the new leader.
func TestOnlyThePartitionsLeaderAnswersAFetch(t *testing.T) {
	t.Parallel()
	first, second := kafkabroker.StartPairForTest(t)
	b := connectTo(t, Config{Brokers: []string{first.Address, second.Address}, Replicas: 2})
	log := makeLog(t, b, false, "g")
	publish(t, b, log, "replicated")
	p := transport.Partition{Topic: topicNamed(t, b, log)}
	leader, err := b.cluster.Leader(ctxOf(t), p)
	must(t, err)
	brokers := b.cluster.Brokers()
	if len(brokers) != 2 {
		t.Fatalf("%d brokers, want 2", len(brokers))
	}
	for _, broker := range brokers {
		fetched, err := broker.Poll(ctxOf(t), map[transport.Partition]int64{p: 0}, func(context.Context, int64) error { return nil })
		must(t, err)
		switch code := kafka.Error(fetched[0].Code); {
		case broker == leader && len(fetched[0].Records) == 0:
			t.Errorf("the leader answers with code %d and no records", code)
		case broker != leader && code != kafka.NotLeaderForPartition:
			t.Errorf("the follower answers with code %d, want %d", code, kafka.NotLeaderForPartition)
		}
	}
}

func TestABrokerThatHasLeftIsNeededOnlyForTheLastCopyOfOffsets(t *testing.T) {
	t.Parallel()
	for leader, want := range map[int32]int{0: 1, -1: 0} {
		fakes := startFake(t, 2)
		b := connectTo(t, Config{Brokers: fakes.ListenAddrs()})
		answerMetadata(fakes, leader)
		await.For(t, "the broker to leave", func() bool {
			_, err := b.cluster.AllowedOperations(ctxOf(t))
			return err == nil && len(b.cluster.Brokers()) == 1
		})
		if got, err := b.cluster.Coordinators(ctxOf(t)); len(got) != want || (err == nil) != (want > 0) {
			t.Errorf("with leader %d: %d coordinators, %v", leader, len(got), err)
		}
	}
}

// proxiedMember is a subscription whose process reaches one of two brokers through a proxy.
type proxiedMember struct {
	*member
	proxy *brokertest.Proxy
}

// startProxiedPair returns the leader and the follower of the group "g". Only the log's topic can be on the broker behind the proxies.
func startProxiedPair(t *testing.T, logIsFar bool) (first *Backend, log string, cut, well proxiedMember) {
	skipIfShort(t)
	fakes := startFake(t, 2)
	addresses := fakes.ListenAddrs()
	c := Config{Brokers: addresses, Prefix: newPrefix(), RequestTimeout: 2 * time.Second}
	first = connectTo(t, c)
	log = makeLog(t, first, true, "g")
	_, group, err := first.findGroup(ctxOf(t), log, "g")
	must(t, err)
	near := fakes.CoordinatorFor(first.groupOf(group))
	must(t, fakes.MoveTopicPartition(topicNamed(t, first, log), 0, map[bool]int32{false: near, true: 1 - near}[logIsFar]))
	must(t, fakes.MoveTopicPartition(first.catalog.reader.Partition.Topic, 0, near))
	must(t, fakes.MoveTopicPartition(first.peers.reader.Partition.Topic, 0, near))
	start := func() proxiedMember {
		proxy := brokertest.StartProxy(t, addresses[1-near])
		c.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			if address == addresses[1-near] {
				address = proxy.Address()
			}
			return to(address)(ctx, network, "")
		}
		return proxiedMember{subscribe(t, connectTo(t, c), log, "g", backend.Options{}).(*member), proxy}
	}
	cut, well = start(), start()
	await.For(t, "both processes", well.inGroup(2))
	if _, leader := groupOf(well.member); leader == idOf(well.member) {
		cut, well = well, cut
	}
	return first, log, cut, well
}

func (m proxiedMember) inGroup(processes int) func() bool {
	return func() bool {
		n, _ := groupOf(m.member)
		return n == processes
	}
}

func TestAProcessThatCannotReachALogsBrokerGivesTheLogUp(t *testing.T) {
	t.Parallel()
	first, log, cut, well := startProxiedPair(t, true)
	publish(t, first, log, "before")
	d := receive(t, cut)

	cut.proxy.Cut()
	publish(t, first, log, "after")
	if _, err := cut.Receive(ctxOf(t)); !errors.Is(err, backend.ErrUnavailable) {
		t.Fatalf("the process that is cut off got %v", err)
	}
	if lag, err := well.group.b.Lag(ctxOf(t), log, "g"); err != nil || lag.Unread != 0 {
		t.Errorf("the follower's lag is %+v, %v", lag, err)
	}
	must(t, cut.Ack(d))
	must(t, cut.Close())
	subscribe(t, cut.group.b, log, "g", backend.Options{})
	if d := receive(t, well); string(d.Data) != "after" {
		t.Errorf("the other process got %q", d.Data)
	}
	await.For(t, "the process to stay outside", well.inGroup(1))
	cut.proxy.Mend()
	await.For(t, "the process to return", well.inGroup(2))
}

// The work on a record may wait for any broker, to store a retry for example. The subscription then never closes.
func TestAProcessThatCannotReachAnotherBrokerGivesUpItsUnfinishedRecords(t *testing.T) {
	t.Parallel()
	first, log, cut, well := startProxiedPair(t, false)
	publish(t, first, log, "unfinished")
	receive(t, cut)
	cut.proxy.Cut()
	d := receive(t, well)
	if string(d.Data) != "unfinished" {
		t.Errorf("the other process got %q", d.Data)
	}

	subscribe(t, cut.group.b, log, "g", backend.Options{})
	well.proxy.Cut()
	await.For(t, "the process to return, because the other process is no better off", well.inGroup(2))
}
