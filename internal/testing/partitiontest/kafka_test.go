//go:build linux && !lean

package partitiontest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

// probeTopic has one partition for each broker to lead.
const probeTopic = "probe"

// kafkaCluster consists of brokers that are also the controllers.
type kafkaCluster struct{ servers []*machine }

func init() { backends["kafka"] = func(servers []*machine) cluster { return kafkaCluster{servers} } }

func (c kafkaCluster) settings() string {
	return fmt.Sprintf(`backend: kafka, kafka: '{brokers: ["%s"], replicationFactor: 3}'`, strings.Join(addresses(c.servers, "9092"), `", "`))
}

func (c kafkaCluster) relaysWrites() bool { return false }

func (c kafkaCluster) server(m *machine) []string {
	jars, err := kafkabroker.Jars(m.t.Context())
	must(m.t, err)
	voters, data := addresses(c.servers, "9093"), filepath.Join(m.disk, "data")
	properties := m.write("server.properties", fmt.Sprintf(`process.roles=broker,controller
node.id=%d
controller.quorum.voters=0@%s,1@%s,2@%s
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://%s:9092,CONTROLLER://%[5]s:9093
log.dirs=%s
min.insync.replicas=2
auto.create.topics.enable=false
offsets.topic.num.partitions=3
log.index.size.max.bytes=1048576
log.cleaner.dedupe.buffer.size=8388608
num.network.threads=1
num.io.threads=2
replica.lag.time.max.ms=10000
`, slices.Index(c.servers, m), voters[0], voters[1], voters[2], m.name, data))
	java := []string{
		"-cp", filepath.Join(jars, "*"), "-Xms128m", "-Xmx384m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData",
		"-Dlog4j2.level=WARN", "-Dlog4j2.disable.jmx=true", "-Dsun.net.inetaddr.ttl=1",
	}
	if _, err := os.Stat(data); err != nil {
		run(m.t, m.command("java", append(java, "kafka.tools.StorageTool", "format", "-t", "c2lkZXN0ZXAta2Fma2EtMA", "-c", properties)...))
	}
	return slices.Concat([]string{"java"}, java, []string{"kafka.Kafka", properties})
}

func connectKafka(m *machine) *kgo.Client {
	client, _ := kgo.NewClient(kgo.SeedBrokers(m.name+":9092"), kgo.DisableIdempotentWrite(), kgo.DisableClientMetrics(),
		kgo.RecordPartitioner(kgo.ManualPartitioner())) // the options are valid
	return client
}

// prepare asks every broker, because a broker that was cut off still describes the cluster as it was before.
func (c kafkaCluster) prepare(ctx context.Context) error {
	for _, m := range c.servers {
		if err := c.prepareThrough(ctx, m); err != nil {
			return fmt.Errorf("%s: %w", m.name, err)
		}
	}
	return nil
}

func (c kafkaCluster) prepareThrough(ctx context.Context, m *machine) error {
	client := connectKafka(m)
	defer client.Close()
	broker := client.SeedBrokers()[0]
	metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, broker)
	if err != nil {
		return err
	}
	if len(metadata.Topics) == 0 {
		create := kmsg.NewPtrCreateTopicsRequest()
		create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: probeTopic, NumPartitions: 3, ReplicationFactor: 3}}
		if len(metadata.Brokers) == len(c.servers) {
			_, err = create.RequestWith(ctx, broker)
		}
		return errors.Join(errors.New("there is no topic yet"), err)
	}
	balanced := true
	for _, topic := range metadata.Topics {
		for _, p := range topic.Partitions {
			if len(p.ISR) < len(c.servers) {
				return fmt.Errorf("topic %s is in sync only on %v", *topic.Topic, p.ISR)
			}
			balanced = balanced && p.Leader == p.Replicas[0]
		}
	}
	if !balanced {
		_, err = kmsg.NewPtrElectLeadersRequest().RequestWith(ctx, broker)
		return errors.Join(errors.New("the preferred replicas do not lead yet"), err)
	}
	return nil
}

func (c kafkaCluster) probe(through *machine, attempt func(func(context.Context) error) bool) {
	client := connectKafka(through)
	defer client.Close()
	for attempt(func(ctx context.Context) (err error) {
		results := make(chan error, len(c.servers))
		for partition := range c.servers {
			client.Produce(ctx, &kgo.Record{Topic: probeTopic, Partition: int32(partition)}, func(_ *kgo.Record, err error) { results <- err })
		}
		for range c.servers {
			select {
			case result := <-results:
				err = errors.Join(err, result)
			case <-ctx.Done(): // the client would wait for a request that it has sent
				return ctx.Err()
			}
		}
		return err
	}) {
	}
}
