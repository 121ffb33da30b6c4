//go:build !lean

package standalone

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/kafkabackend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// ownKafka gives a test its own topic prefix on the shared Kafka broker, so that it sees no other test's state logs. It returns a
// Config option that sets the prefix and injects plan's faults, a client with that prefix, and YAML that selects the broker.
func ownKafka(t *testing.T, settings string, plan faultbackend.Plan) (apart func(*Config), client *kafkabackend.Backend, yaml string) {
	t.Helper()
	address := kafkabroker.Shared(t).Address
	own := kafkabackend.Config{Brokers: []string{address}, Prefix: "test-" + rand.Text()}
	apart = func(c *Config) {
		c.Clients.Kafka = func(ctx context.Context, k *manifest.Kafka, instance string, logger *slog.Logger) (backend.Backend, error) {
			c := own
			c.Retention, c.Instance, c.Logger = k.Retention, instance, logger
			b, err := kafkabackend.Connect(ctx, c)
			if err != nil {
				return nil, err
			}
			return faultbackend.New(b, plan), nil
		}
	}
	client, err := kafkabackend.Connect(t.Context(), own)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close(context.Background()) })
	return apart, client, "---\n" + configDataYAML(fmt.Sprintf("  backend: kafka\n  kafka: '{brokers: [%q], %s}'\n", address, settings))
}

func TestTheCopyOfTheStateOutlivesKafkasRetention(t *testing.T) {
	t.Parallel()
	address, ctx := kafkabroker.Shared(t).Address, t.Context()
	apart, b, config := ownKafka(t, "retention: 1m", faultbackend.Script())
	s := newSite(t)
	s.write("flow.yaml", sequenceYAML("flow", "Always", "http://127.0.0.1:9")+config) // nothing listens there
	r := s.start(apart)
	awaitCopies(t, b, 1)
	topic, err := b.Topic(ctx, firstStateLog)
	if err != nil {
		t.Fatal(err)
	}
	transport := new(kafka.Transport)
	defer transport.CloseIdleConnections()
	described, err := (&kafka.Client{Addr: kafka.TCP(address), Transport: transport}).DescribeConfigs(ctx, &kafka.DescribeConfigsRequest{
		Resources: []kafka.DescribeConfigRequestResource{{ResourceType: kafka.ResourceTypeTopic, ResourceName: topic, ConfigNames: []string{"retention.ms"}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	if got := described.Resources[0].ConfigEntries[0].ConfigValue; got != "-1" {
		t.Errorf("the copy is kept for %s ms, want for ever", got)
	}
	// Check that the state copy is rewritten periodically, because some Kafka services expire the records of every topic.
	first, err := b.Lag(ctx, firstStateLog, stateLogGroup)
	if err != nil {
		t.Fatal(err)
	}
	await.For(t, "a newer copy", func() bool {
		lag, err := b.Lag(ctx, firstStateLog, stateLogGroup)
		return err == nil && lag.Oldest.After(first.Oldest)
	})
	r.accept("/"+flowLog, "left")
	r.finish()
	s.write("flow.yaml", sequenceYAML("flow", "Always", s.step("step"))+config)
	s.elsewhere().start(apart)
	s.wantDelivered("step", "left")
}

// After a restart, a broker takes a while to pick the state log's leader. The process must not mistake that for a takeover: if it
// switched to new UIDs, its stored events would never be delivered.
func TestAProcessKeepsItsEventsWhileItsTurnIsLate(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		writer string        // the process that wrote the newest copy, if not this one
		outage time.Duration // how long the broker is down after startup
	}{
		"its own copy":                    {},
		"another's copy, after an outage": {"another", deadReaderTimeout - 2*time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var back atomic.Int64 // when the outage ends
			apart, b, config := ownKafka(t, "", func(call faultbackend.Call) (f faultbackend.Fault) {
				if call.Op == faultbackend.Lag && time.Now().UnixNano() < back.Load() {
					f.Do = faultbackend.Fail
				}
				return f
			})
			s := newSite(t)
			s.write("flow.yaml", sequenceYAML("flow", "Always", "http://127.0.0.1:9")+config) // nothing listens there
			r := s.start(apart)
			r.accept("/"+flowLog, "left")
			awaitCopies(t, b, 1)
			r.finish()
			if c.writer != "" {
				publishCopy(t, s, b, c.writer)
			}
			turn, err := openStateLog(t.Context(), b, firstStateLog)
			if err != nil {
				t.Fatal(err)
			}
			await.For(t, "the turn", func() bool { return turn.term() != 0 })
			release := s.stall("step")
			s.write("flow.yaml", sequenceYAML("flow", "Always", s.step("step"))+config)
			r = s.start(apart)
			back.Store(time.Now().Add(c.outage).UnixNano())
			time.Sleep(deadReaderTimeout + 2*time.Second)
			if err := turn.close(); err != nil {
				t.Fatal(err)
			}
			if line := r.logs.find("another process went on"); line != "" {
				t.Fatalf("it gave its events up: %s", line)
			}
			release()
			s.wantDelivered("step", "left")
		})
	}
}
