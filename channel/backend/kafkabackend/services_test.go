package kafkabackend

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// Hosted Kafka services cannot run here, so these tests make a test broker enforce their documented restrictions.

// refuseSettings makes the brokers reject a new topic if the given function returns true for any of the topic's settings.
func refuseSettings(fakes *kfake.Cluster, refused func(name, value string) bool) {
	fakes.ControlKey(int16(kmsg.CreateTopics), func(r kmsg.Request) (kmsg.Response, error, bool) {
		fakes.KeepControl()
		answer := r.ResponseKind().(*kmsg.CreateTopicsResponse)
		for _, asked := range r.(*kmsg.CreateTopicsRequest).Topics {
			for _, c := range asked.Configs {
				if refused(c.Name, *c.Value) {
					a := kmsg.NewCreateTopicsResponseTopic()
					a.Topic, a.ErrorCode = asked.Topic, kerr.PolicyViolation.Code
					answer.Topics = append(answer.Topics, a)
					break
				}
			}
		}
		return answer, nil, len(answer.Topics) > 0
	})
}

func TestTopicsAreMadeWhereAServiceBoundsTheirSettings(t *testing.T) {
	t.Parallel()
	for service, tt := range map[string]struct {
		brokers int
		refused func(name, value string) bool
		config  Config
	}{
		// Confluent Cloud requires a segment.bytes of at least 50 MiB, and forbids some other settings.
		"Confluent Cloud": {1, func(name, value string) bool {
			n, err := strconv.Atoi(value)
			return (name == "segment.bytes" && (err != nil || n < 52428800)) || name == "min.cleanable.dirty.ratio" || name == uncleanElection
		}, Config{}},
		"MSK Serverless":               {3, mskServerlessRefuses, Config{}},
		"MSK Serverless, with a count": {3, mskServerlessRefuses, Config{Replicas: 3}},
		"Event Hubs":                   {1, eventHubsRefuse, Config{Retention: 7 * 24 * time.Hour}},
		"Event Hubs, for minutes":      {1, eventHubsRefuse, Config{Retention: 10 * time.Minute}},
	} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			fakes := startFake(t, tt.brokers)
			refuseSettings(fakes, tt.refused)
			tt.config.Brokers = fakes.ListenAddrs()
			b := connectTo(t, tt.config)
			log := makeLog(t, b, false, "g")
			publish(t, b, log, "1")
		})
	}
}

// mskServerlessRefuses reports whether MSK Serverless refuses a topic setting. Its manual lists the allowed
// settings and their largest values under "Configuration properties for MSK Serverless clusters".
func mskServerlessRefuses(name, value string) bool {
	switch name {
	case "cleanup.policy", "compression.type", "message.timestamp.difference.max.ms", "message.timestamp.type", "retention.bytes", retentionTime:
		return false
	case maxBatchSetting:
		n, err := strconv.Atoi(value)
		return err != nil || n > 8388608
	}
	return true
}

// eventHubsRefuse reports whether Event Hubs refuses a topic setting: it keeps events for whole hours, and
// for 7 days at most in the Standard tier.
func eventHubsRefuse(name, value string) bool {
	ms, err := strconv.Atoi(value)
	const hour = 3_600_000
	return name == retentionTime && (err != nil || ms < hour || ms%hour != 0 || ms > 7*24*hour)
}

func TestAServiceThatKeepsNothingForEverAsksForARetention(t *testing.T) {
	t.Parallel()
	fakes := startFake(t, 1)
	refuseSettings(fakes, eventHubsRefuse)
	b := connectTo(t, Config{Brokers: fakes.ListenAddrs()})
	_, err := b.EnsureLog(ctxOf(t), backend.Log{Name: "test/log"})
	if err == nil || !strings.Contains(err.Error(), "set a retention that it allows, such as 168h") {
		t.Errorf("EnsureLog: %v", err)
	}
}

// checksumsFirst makes the brokers verify a batch's checksum before its size, as Redpanda does.
func checksumsFirst(fakes *kfake.Cluster) {
	fakes.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) {
		fakes.KeepControl()
		asked := r.(*kmsg.ProduceRequest)
		for _, topic := range asked.Topics {
			for _, p := range topic.Partitions {
				if transport.ChecksumHolds(p.Records) {
					continue
				}
				answer := r.ResponseKind().(*kmsg.ProduceResponse)
				of := kmsg.NewProduceResponseTopicPartition()
				of.Partition, of.ErrorCode = p.Partition, kerr.CorruptMessage.Code
				answer.Topics = []kmsg.ProduceResponseTopic{{Topic: topic.Topic, Partitions: []kmsg.ProduceResponseTopicPartition{of}}}
				return answer, nil, true
			}
		}
		return nil, nil, false
	})
	fakes.ControlKey(int16(kmsg.IncrementalAlterConfigs), func(r kmsg.Request) (kmsg.Response, error, bool) {
		fakes.KeepControl()
		for _, of := range r.(*kmsg.IncrementalAlterConfigsRequest).Resources {
			for _, c := range of.Configs {
				if c.Name == maxBatchSetting && *c.Value == "0" {
					answer := r.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
					a := kmsg.NewIncrementalAlterConfigsResponseResource()
					a.ResourceType, a.ResourceName, a.ErrorCode = of.ResourceType, of.ResourceName, kerr.InvalidConfig.Code
					answer.Resources = append(answer.Resources, a)
					return answer, nil, true
				}
			}
		}
		return nil, nil, false
	})
}

func TestSealEndsWhereChecksumsComeFirst(t *testing.T) {
	t.Parallel()
	fakes := startFake(t, 3)
	checksumsFirst(fakes)
	b := connectTo(t, Config{Brokers: fakes.ListenAddrs(), Partitions: 2})
	log := makeLog(t, b, false, "g")
	publish(t, b, log, "1")
	must(t, b.Seal(ctxOf(t), log))
	wantError(t, "Publish", b.Publish(ctxOf(t), log, &backend.Record{}), backend.ErrSealed)
	other := client(t, fakes.ListenAddrs()[0], kgo.RecordRetries(1))
	err := other.ProduceSync(ctxOf(t), &kgo.Record{Topic: topicNamed(t, b, log), Value: []byte("3")}).FirstErr()
	if !errors.Is(err, kerr.MessageTooLarge) {
		t.Errorf("another client's record was answered with %v", err)
	}
	sub := subscribe(t, b, log, "g", backend.Options{})
	must(t, sub.Ack(receive(t, sub)))
	await.For(t, "lag", settledAll(t, b, log, "g"))
}

// boundedRequests starts a proxy to a broker. Like Event Hubs, it closes any connection that sends an oversized request.
func boundedRequests(t *testing.T, address string, most int) (gate string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	t.Cleanup(func() { l.Close() })
	serving.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			serving.Go(func() { passBounded(c, address, most) })
		}
	})
	return l.Addr().String()
}

func passBounded(c net.Conn, address string, most int) {
	defer c.Close()
	to, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	defer to.Close()
	go func() {
		_, _ = io.Copy(c, to)
		c.Close()
	}()
	for {
		var size [4]byte
		if _, err := io.ReadFull(c, size[:]); err != nil {
			return
		}
		n := int64(binary.BigEndian.Uint32(size[:]))
		if n > int64(most) {
			return
		}
		if _, err := to.Write(size[:]); err != nil {
			return
		}
		if _, err := io.CopyN(to, c, n); err != nil {
			return
		}
	}
}

func TestRequestsAreAsSmallAsEventHubsWants(t *testing.T) {
	t.Parallel()
	const most, logs, each = 1_046_528, 40, 3
	gate := boundedRequests(t, startFake(t, 1).ListenAddrs()[0], most)
	b := connectTo(t, Config{Brokers: []string{gate}, Dial: to(gate), MaxRequestBytes: most})
	var names []string
	for range logs {
		names = append(names, makeLog(t, b, false))
	}
	largest := bytes.Repeat([]byte("x"), b.Limits().MaxRecordBytes)
	var publishing sync.WaitGroup
	for i, log := range names {
		for range each {
			publishing.Go(func() {
				data := largest[:100_000]
				if i == 0 {
					data = largest
				}
				if err := b.Publish(ctxOf(t), log, &backend.Record{Data: data}); err != nil {
					t.Errorf("%d bytes: %v", len(data), err)
				}
			})
		}
	}
	publishing.Wait()
	err := b.Publish(ctxOf(t), names[0], &backend.Record{Data: append(largest, 'x')})
	wantError(t, "a record that does not fit", err, backend.ErrTooLarge)
}

func TestWhatIsPublishedIsCompressedAsConfigured(t *testing.T) {
	t.Parallel()
	address := sharedBroker(t).Address
	text := strings.Repeat("the same again and again. ", 2000)
	for _, codec := range []string{"", "gzip", "snappy", "lz4", "zstd"} {
		b := connectTo(t, Config{Brokers: []string{address}, Compression: codec})
		log := makeLog(t, b, false, "g")
		publish(t, b, log, text, "short")
		sub := subscribe(t, b, log, "g", backend.Options{})
		for _, want := range []string{text, "short"} {
			if d := receive(t, sub); string(d.Data) != want {
				t.Errorf("%s: received %.30q", codec, d.Data)
			}
		}
		topic := topicNamed(t, b, log)
		other := client(t, address, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}}))
		got := other.PollRecords(ctxOf(t), 1).Records()
		if len(got) != 1 || string(got[0].Value) != text {
			t.Fatalf("%s: another client reads %d records", codec, len(got))
		}
		if kind := got[0].Attrs.CompressionType(); fmt.Sprint(kind) != map[string]string{"": "0", "gzip": "1", "snappy": "2", "lz4": "3", "zstd": "4"}[codec] {
			t.Errorf("%s: compression %d", codec, kind)
		}
	}
}
