package kafkabackend

import (
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Brokers reject a sealed log's records as too large. Publish must instead report that the log is sealed, even if the sealing
// happened just after Publish checked the catalog.
func TestALogThatIsSealedDuringAPublishIsNotTakenForALargeRecord(t *testing.T) {
	t.Parallel()
	fakes := startFake(t, 1)
	prefix := newPrefix()
	b := connectTo(t, Config{Brokers: fakes.ListenAddrs(), Prefix: prefix})
	other := connectTo(t, Config{Brokers: fakes.ListenAddrs(), Prefix: prefix})
	log := makeLog(t, b, false, "g")
	topic := topicNamed(t, b, log)
	var writes atomic.Int64
	fakes.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) {
		fakes.KeepControl()
		asked := r.(*kmsg.ProduceRequest)
		if len(asked.Topics) != 1 || asked.Topics[0].Topic != topic {
			return nil, nil, false
		}
		switch writes.Add(1) {
		case 1: // report the topic as unknown, which makes Publish consult the catalog
			answer := r.ResponseKind().(*kmsg.ProduceResponse)
			of, part := kmsg.NewProduceResponseTopic(), kmsg.NewProduceResponseTopicPartition()
			of.Topic, part.Partition, part.ErrorCode = topic, asked.Topics[0].Partitions[0].Partition, kerr.UnknownTopicOrPartition.Code
			of.Partitions = append(of.Partitions, part)
			answer.Topics = append(answer.Topics, of)
			return answer, nil, true
		case 2:
			fakes.SleepControl(func() {
				if err := other.Seal(ctxOf(t), log); err != nil {
					t.Error("Seal:", err)
				}
			})
		}
		return nil, nil, false
	})
	err := b.Publish(ctxOf(t), log, &backend.Record{Data: []byte("small")})
	wantError(t, "Publish", err, backend.ErrSealed)
	if writes.Load() < 2 {
		t.Errorf("%d writes: the log was not sealed in between", writes.Load())
	}
}

// A key goes to the partition that Kafka's own clients choose (org.apache.kafka.common.utils.UtilsTest, testMurmur2).
func TestKeysGoWhereOtherClientsSendThem(t *testing.T) {
	t.Parallel()
	for key, want := range map[string]int32{
		"21": -973932308, "foobar": -790332482, "a-little-bit-long-string": -985981536,
		"a-little-bit-longer-string": -1486304829, "lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8": -58897971, "abc": 479470107,
	} {
		if got := int32(murmur2(key)); got != want {
			t.Errorf("murmur2(%q) = %d, want %d", key, got, want)
		}
	}
}
