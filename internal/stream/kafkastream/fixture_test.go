//go:build !lean

package kafkastream

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/drivertest"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

func TestMain(m *testing.M) { os.Exit(kafkabroker.RunTests(m)) }

var must = drivertest.Must

// fixture is a topic, with franz-go as the user's client.
type fixture struct {
	t      *testing.T
	topic  string
	source stream.Source
	admin  *kgo.Client
	fake   *kfake.Cluster // nil on real Kafka
}

// newFixture uses real Kafka with SIDESTEP_LONG=1, unless the test has options for the fake.
func newFixture(t *testing.T, partitions int32, options ...kfake.Opt) *fixture {
	t.Parallel()
	f := &fixture{t: t, topic: fmt.Sprint("t", rand.Uint32())}
	f.source = stream.Source{Endpoint: stream.Endpoint{Namespace: "shop", Name: f.topic}, Topics: []string{f.topic}}
	if os.Getenv("SIDESTEP_LONG") != "" && options == nil {
		f.source.BootstrapServers = []string{kafkabroker.Shared(t).Address}
	} else {
		var err error
		f.fake, err = kfake.NewCluster(options...)
		must(t, err)
		t.Cleanup(f.fake.Close)
		f.source.BootstrapServers = f.fake.ListenAddrs()[:1]
	}
	f.admin = f.client()
	if partitions > 0 {
		f.create(f.topic, partitions)
	}
	return f
}

func (f *fixture) client(options ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(f.source.BootstrapServers...), kgo.DefaultProduceTopic(f.topic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(100 * time.Millisecond), kgo.UnknownTopicRetries(-1),
	}, options...)...)
	must(f.t, err)
	f.t.Cleanup(c.Close)
	return c
}

func (f *fixture) create(topic string, partitions int32, configs ...kmsg.CreateTopicsRequestTopicConfig) {
	response, err := (&kmsg.CreateTopicsRequest{TimeoutMillis: 60_000, Topics: []kmsg.CreateTopicsRequestTopic{
		{Topic: topic, NumPartitions: partitions, ReplicationFactor: 1, Configs: configs},
	}}).RequestWith(f.t.Context(), f.admin)
	must(f.t, err)
	must(f.t, kerr.ErrorForCode(response.Topics[0].ErrorCode))
	await.For(f.t, "the topic", func() bool {
		m, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}).RequestWith(f.t.Context(), f.admin)
		return err == nil && m.Topics[0].TopicID == response.Topics[0].TopicID
	})
}

func (f *fixture) request(r kmsg.Request) {
	_, err := f.admin.Request(f.t.Context(), r)
	must(f.t, err)
}

func (f *fixture) produce(c *kgo.Client, partition int32, values ...string) {
	var records []*kgo.Record
	for _, value := range values {
		records = append(records, &kgo.Record{Partition: partition, Value: []byte(value)})
	}
	must(f.t, c.ProduceSync(f.t.Context(), records...).FirstErr())
}

// setOffset commits for partition 0, as kafka-consumer-groups.sh does.
func (f *fixture) setOffset(offset int64) {
	m, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &f.topic}}}).RequestWith(f.t.Context(), f.admin)
	must(f.t, err)
	f.request(&kmsg.OffsetCommitRequest{Group: f.source.Group(), Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: f.topic, TopicID: m.Topics[0].TopicID, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}}},
	}})
}

func (f *fixture) openWith(a driver.Access, want stream.Reason) driver.Reader {
	f.t.Helper()
	r, err := Driver{}.OpenReader(f.t.Context(), new(f.source), a)
	if err == nil {
		f.t.Cleanup(r.Close)
	}
	drivertest.WantReason(f.t, err, want)
	return r
}

func (f *fixture) open(want stream.Reason) driver.Reader {
	f.t.Helper()
	return f.openWith(drivertest.Access(f.t, nil), want)
}

func (f *fixture) writer() driver.Writer {
	w, err := Driver{}.OpenWriter(f.t.Context(), &stream.Sink{Endpoint: f.source.Endpoint, Topic: f.topic}, drivertest.Access(f.t, nil))
	must(f.t, err)
	f.t.Cleanup(w.Close)
	return w
}
