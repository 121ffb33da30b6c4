package kafkabackend

import (
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// awaitMember polls ok, with the group's lock held, until it returns true.
func awaitMember(t *testing.T, sub backend.Subscription, what string, ok func(*member) bool) {
	t.Helper()
	m := sub.(*member)
	await.For(t, what, func() error {
		m.group.mu.Lock()
		defer m.group.mu.Unlock()
		if !ok(m) {
			return errors.New("not yet")
		}
		return nil
	})
}

// asLeader waits until sub's process leads the consumer group. It then stops the assigner, and calls f under the group's lock.
func asLeader(t *testing.T, sub backend.Subscription, f func(*member)) {
	t.Helper()
	awaitMember(t, sub, "this process to lead", func(m *member) bool {
		a := m.group.assigner
		if a == nil || a.stage != active {
			return false
		}
		a.abandon()
		f(m)
		return true
	})
}

// A consumer reports its unacked records to a new group leader, and acks them while that leader is still loading its offsets. The
// leader must count them as acked. Otherwise it would wait for them forever, and an ordered log would stall.
func TestAnAckBeforeTheLeaderBeginsEndsTheHold(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Brokers: startFake(t, 1).ListenAddrs()})
	log := makeLog(t, b, true, "g")
	sub := subscribe(t, b, log, "g", backend.Options{})
	asLeader(t, sub, func(m *member) {
		a, acked := newAssigner(m.group), map[int32][]int64{0: {0, 2 * spanLimit}}
		m.group.assigner, a.stage = a, loading
		a.hello("former", []memberReport{{ID: 1, Window: 4, Held: acked}})
		a.ackRemote(remoteID{"former", 1}, acked, 0)
		a.begin(make([]position, 1))
	})
	publish(t, b, log, "acked there", "next")
	if d := receive(t, sub); string(d.Data) != "next" {
		t.Errorf("received %q, want the record behind the one that was acked", d.Data)
	}
}

// If the broker deletes a record that is assigned to a consumer, the consumer must still get its other records. The test needs
// real Kafka, which unlike the fake omits the partition's start offset from an out-of-range error.
func TestAGrantedRecordThatWasRemovedHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	address := sharedBroker(t).Address
	b := connectTo(t, Config{Brokers: []string{address}})
	log := makeLog(t, b, false, "g")
	sub := subscribe(t, b, log, "g", backend.Options{})
	asLeader(t, sub, func(*member) {})
	publish(t, b, log, "removed", "left")
	r := kmsg.NewDeleteRecordsRequest()
	r.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: topicNamed(t, b, log), Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 1}}}}
	answer, err := r.RequestWith(ctxOf(t), client(t, address))
	must(t, err)
	must(t, kerr.ErrorForCode(answer.Topics[0].Partitions[0].ErrorCode))
	grant(sub, 0, 0, 1)
	if d := receive(t, sub); string(d.Data) != "left" || b.Expired() != 1 {
		t.Errorf("received %q, and %d expired; want the record that is left, and 1", d.Data, b.Expired())
	}
}

func TestAGrantThatFindsTheBufferFullOfAnotherPartitionIsReadLater(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Brokers: startFake(t, 1).ListenAddrs(), Partitions: 2})
	log := makeLog(t, b, false, "g")
	sub := subscribe(t, b, log, "g", backend.Options{Buffer: 1})
	asLeader(t, sub, func(*member) {})
	for i := range 20 {
		must(t, b.Publish(ctxOf(t), log, &backend.Record{Key: fmt.Sprint(i), Data: []byte("x")}))
	}
	grant(sub, 0, 0)
	awaitMember(t, sub, "the buffer to be full", func(m *member) bool { return len(m.queue) > 0 })
	grant(sub, 1, 0)
	awaitMember(t, sub, "the other reader to pause", func(m *member) bool { return m.readers[1].fetcher != nil })
	for want := range int32(2) {
		if d := receive(t, sub); d.Partition != want {
			t.Errorf("received a record of partition %d, want %d", d.Partition, want)
		}
	}
}

// grant assigns records to sub, as a group leader in another process would.
func grant(sub backend.Subscription, partition int32, offsets ...int64) {
	m := sub.(*member)
	m.group.mu.Lock()
	defer m.group.mu.Unlock()
	m.grant(partition, offsets, false)
}
