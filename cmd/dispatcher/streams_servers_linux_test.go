//go:build !lean

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/internal/testing/drivertest"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

// userServer has a user's input and output, and reaches them without Sidestep's drivers.
type userServer interface {
	// specs returns the fields of the source and of the sink.
	specs() (source, sink string)
	// produce writes the records with the numbers from <= n < to.
	produce(from, to int)
	// lag is what the server's own tools show. It is -1 before the source's first start.
	lag() int64
	// follow reads the input or the output until the test ends. A series is a key in a partition.
	follow(output bool, see func(series string, value []byte))
}

func recordKey(n int) string { return fmt.Sprint("key", n%1000) }

func recordValue(n int) []byte { return fmt.Appendf(nil, "%200d", n) }

type userKafka struct {
	t              testing.TB
	address, topic string // the group has the topic's name
	admin          *kgo.Client
	producers      []*kgo.Client // one for each codec
	partitions     int32
}

func kafkaAddress(t testing.TB) string {
	if address := os.Getenv(kafkabroker.Variable); address != "" {
		return address
	}
	return kafkabroker.StartForTest(t, kafkabroker.Options{}).Address
}

func newUserKafka(t testing.TB, address string) *userKafka {
	k := &userKafka{t: t, address: address, topic: fmt.Sprint("orders", rand.Uint32()), partitions: 4}
	k.admin = k.client()
	_, err := k.admin.Request(t.Context(), &kmsg.CreateTopicsRequest{TimeoutMillis: 60_000, Topics: []kmsg.CreateTopicsRequestTopic{
		{Topic: k.topic, NumPartitions: k.partitions, ReplicationFactor: 1}, {Topic: k.topic + "-out", NumPartitions: 3, ReplicationFactor: 1},
	}})
	drivertest.Must(t, err)
	k.connectProducers()
	return k
}

func (k *userKafka) client(options ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append(options, kgo.SeedBrokers(k.address), kgo.DefaultProduceTopic(k.topic),
		kgo.MetadataMinAge(100*time.Millisecond), kgo.UnknownTopicRetries(-1), kgo.FetchIsolationLevel(kgo.ReadCommitted()))...)
	drivertest.Must(k.t, err)
	k.t.Cleanup(c.Close)
	return c
}

func (k *userKafka) connectProducers() {
	k.producers = nil
	for i, codec := range []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
		k.producers = append(k.producers, k.client(kgo.TransactionalID(fmt.Sprint(k.topic, i)), kgo.ProducerBatchCompression(codec)))
	}
}

func (k *userKafka) specs() (source, sink string) {
	servers := fmt.Sprintf("bootstrapServers: [%q], ", k.address)
	return servers + "topics: [" + k.topic + "], consumerGroup: " + k.topic, servers + "topic: " + k.topic + "-out"
}

func kafkaRecords(from, to int) (records []*kgo.Record) {
	for n := from; n < to; n++ {
		records = append(records, &kgo.Record{Key: []byte(recordKey(n)), Value: recordValue(n)})
	}
	return records
}

// produce wraps each transaction in another producer's aborted transaction, whose records have negative numbers.
func (k *userKafka) produce(from, to int) {
	ctx := k.t.Context()
	for records := range slices.Chunk(kafkaRecords(from, to), 2500) {
		k.producers = append(k.producers[1:], k.producers[0])
		commits, aborts := k.producers[0], k.producers[1]
		drivertest.Must(k.t, aborts.BeginTransaction())
		drivertest.Must(k.t, aborts.ProduceSync(ctx, kafkaRecords(-100, 0)...).FirstErr())
		drivertest.Must(k.t, commits.BeginTransaction())
		drivertest.Must(k.t, commits.ProduceSync(ctx, records...).FirstErr())
		drivertest.Must(k.t, commits.EndTransaction(ctx, kgo.TryCommit))
		drivertest.Must(k.t, aborts.EndTransaction(ctx, kgo.TryAbort))
	}
}

func (k *userKafka) configure(policy, segmentMillis string) {
	response, err := (&kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: k.topic,
		Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "cleanup.policy", Value: &policy}, {Name: "segment.ms", Value: &segmentMillis}},
	}}}).RequestWith(k.t.Context(), k.admin)
	drivertest.Must(k.t, err)
	drivertest.Must(k.t, kerr.ErrorForCode(response.Resources[0].ErrorCode))
}

// produceCompacted waits until Kafka has removed some of the records. It then turns compaction off, so that later records must all arrive.
func (k *userKafka) produceCompacted(to int) {
	k.configure("compact", "1")
	k.produce(0, to)
	await.For(k.t, "compaction", func() bool {
		time.Sleep(time.Second)
		c := k.client(kgo.ConsumeTopics(k.topic))
		defer c.Close()
		records := c.PollFetches(k.t.Context()).Records()
		return len(records) > 0 && !slices.ContainsFunc(records, func(r *kgo.Record) bool { return recordNumber(r.Value) < 1000 })
	})
	k.configure("delete", "86400000")
}

func (k *userKafka) addPartitions() {
	k.partitions += 2
	_, err := k.admin.Request(k.t.Context(), &kmsg.CreatePartitionsRequest{
		TimeoutMillis: 60_000, Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: k.topic, Count: k.partitions}},
	})
	drivertest.Must(k.t, err)
	k.admin = k.client()
	await.For(k.t, "the source to commit in the added partitions", func() bool { return k.lag() >= 0 })
	k.connectProducers()
}

func (k *userKafka) lag() (lag int64) {
	group, err := (&kmsg.OffsetFetchRequest{Group: k.topic}).RequestWith(k.t.Context(), k.admin)
	if err != nil || len(group.Topics) == 0 || len(group.Topics[0].Partitions) < int(k.partitions) {
		return -1
	}
	topic := kmsg.ListOffsetsRequestTopic{Topic: k.topic}
	for _, p := range group.Topics[0].Partitions {
		lag -= p.Offset
		topic.Partitions = append(topic.Partitions, kmsg.ListOffsetsRequestTopicPartition{Partition: p.Partition, CurrentLeaderEpoch: -1, Timestamp: -1})
	}
	ends, err := (&kmsg.ListOffsetsRequest{ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{topic}}).RequestWith(k.t.Context(), k.admin)
	if err != nil {
		return -1
	}
	for _, p := range ends.Topics[0].Partitions {
		if lag += p.Offset; p.ErrorCode != 0 {
			return -1
		}
	}
	return lag
}

func (k *userKafka) follow(output bool, see func(string, []byte)) {
	c := k.client(kgo.ConsumeTopics(k.topic + map[bool]string{true: "-out"}[output]))
	go func(ctx context.Context) {
		for ctx.Err() == nil {
			c.PollFetches(ctx).EachRecord(func(r *kgo.Record) { see(fmt.Sprintf("%s/%d", r.Key, r.Partition), r.Value) })
		}
	}(k.t.Context())
}

type userNATS struct {
	t  testing.TB
	js jetstream.JetStream
}

func newUserNATS(t testing.TB) *userNATS {
	nc, err := nats.Connect(brokertest.Start(t).Address, nats.Timeout(patience))
	drivertest.Must(t, err)
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(patience))
	drivertest.Must(t, err)
	for _, name := range []string{"in", "out"} {
		_, err = js.CreateStream(t.Context(), jetstream.StreamConfig{Name: name, Subjects: []string{name + ".*"}})
		drivertest.Must(t, err)
	}
	return &userNATS{t, js}
}

func (s *userNATS) specs() (source, sink string) {
	url := fmt.Sprintf("nats: {url: %q, ", s.js.Conn().ConnectedUrl())
	return url + "stream: in}, consumerGroup: billing", url + "subject: out.all}"
}

func (s *userNATS) produce(from, to int) {
	for n := from; n < to; n++ {
		_, err := s.js.PublishAsync("in."+recordKey(n), recordValue(n), jetstream.WithStallWait(patience))
		drivertest.Must(s.t, err)
	}
	<-s.js.PublishAsyncComplete()
}

func (s *userNATS) lag() int64 {
	c, err := s.js.Consumer(s.t.Context(), "in", "billing")
	if err != nil {
		return -1
	}
	return int64(c.CachedInfo().NumPending) + int64(c.CachedInfo().NumAckPending)
}

func (s *userNATS) follow(output bool, see func(string, []byte)) {
	c, err := s.js.OrderedConsumer(s.t.Context(), map[bool]string{false: "in", true: "out"}[output], jetstream.OrderedConsumerConfig{})
	drivertest.Must(s.t, err)
	reading, err := c.Consume(func(m jetstream.Msg) { see(m.Subject(), m.Data()) })
	drivertest.Must(s.t, err)
	s.t.Cleanup(reading.Stop)
}
