//go:build !lean

package standalone

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/kafkabackend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// An edited retention is applied to the Kafka topic at once, and is applied again after a move between backends.
func TestALogOnKafkaGoesByItsChannel(t *testing.T) {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	kafka, err := kafkabackend.Connect(t.Context(), kafkabackend.Config{Brokers: cluster.ListenAddrs()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = kafka.Close(t.Context()) })
	s := newSite(t)
	one := s.step("one")
	keeping := func(retention string) string {
		return strings.Replace(sequenceYAML("flow", "Never", one), "{shortCircuit: Never}", "{partitions: 2, kafka: {retention: "+retention+"}}", 1)
	}
	s.write("flow.yaml", keeping("2h"))
	s.write("config.yaml", configDataYAML("  backend: embedded\n"))
	r := s.start()
	r.accept("/default/flow-kn-sequence-0", "1")
	if !strings.Contains(r.logs.String(), "has no effect on the backend embedded") {
		t.Error("nobody is told that the retention has no effect")
	}
	l := backend.Log{Name: "default/flow-kn-sequence-0", Retention: 2 * time.Hour}
	s.write("config.yaml", configDataYAML("  backend: kafka\n  kafka: |\n    brokers: [\""+cluster.ListenAddrs()[0]+"\"]\n"))
	await.For(t, "the log to be on Kafka alone", func() bool {
		p := r.places(t)[l.Name]
		return strings.HasPrefix(p.Home, "kafka") && !p.Moving()
	})
	has := func() bool {
		_, err := kafka.Topic(t.Context(), l.Name)
		return err == nil && kafka.Adjusted(l)
	}
	await.For(t, "the log to have its retention", has)
	s.write("flow.yaml", keeping("72h"))
	l.Retention = 72 * time.Hour
	await.For(t, "the log to have the retention that was edited", has)
	r.accept("/default/flow-kn-sequence-0", "2")
	s.wantDelivered("one", "1", "2")
}
