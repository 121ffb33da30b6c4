//go:build !lean

package kafkastream

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/drivertest"
)

func TestOnlyCommittedRecordsArriveWithEveryCodec(t *testing.T) {
	f := newFixture(t, 1)
	r := f.open("")
	var want []string
	for i, codec := range []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
		c := f.client(kgo.TransactionalID(fmt.Sprint(f.topic, i)), kgo.ProducerBatchCompression(codec))
		for _, commit := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit, kgo.TryAbort} {
			values := slices.Repeat([]string{strings.Repeat(fmt.Sprint(i, commit), 100)}, 200)
			must(t, c.BeginTransaction())
			f.produce(c, 0, values...)
			must(t, c.EndTransaction(t.Context(), commit))
			if commit {
				want = append(want, values...)
			}
		}
	}
	drivertest.Expect(t, r, want...)
	await.For(t, "commits to pass the last marker", func() bool {
		if progress, err := r.Check(t.Context()); err != nil || progress.Lag == 0 {
			return err == nil
		}
		batch, err := r.Read(t.Context())
		if err != nil || len(batch.Records) > 0 {
			t.Fatalf("got %d more records, %v", len(batch.Records), err)
		}
		must(t, r.Commit(t.Context(), map[driver.Partition]int64{batch.Partition: batch.Next}))
		return false
	})
}

func TestReadingResumesAtTheCommitAndFindsAddedPartitions(t *testing.T) {
	f := newFixture(t, 1)
	f.produce(f.admin, 0, "before the first start")
	f.open("").Close()
	f.produce(f.admin, 0, "a", "b")
	r := f.open("")
	first, _ := drivertest.Read(t, r, 2)
	must(t, r.Commit(t.Context(), map[driver.Partition]int64{{Topic: f.topic}: 2}))
	r.Close()
	r = f.open("")
	drivertest.WantProgress(t, r, 1, 0)
	if again := drivertest.Expect(t, r, "b")[0]; again.Name != first[1].Name || again.Name == first[0].Name || again.Event.ID != "partition:0/offset:2" {
		t.Errorf("got %+v after %+v", again, first)
	}
	f.request(&kmsg.CreatePartitionsRequest{TimeoutMillis: 60_000, Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: f.topic, Count: 2}}})
	await.For(t, "the partition", func() error {
		return f.client().ProduceSync(t.Context(), &kgo.Record{Partition: 1, Value: []byte("c")}).FirstErr()
	})
	drivertest.WantProgress(t, r, 1, 0)
	drivertest.Expect(t, r, "c")
}

func TestExpiredRecordsAreCountedOnce(t *testing.T) {
	f := newFixture(t, 1)
	r := f.open("")
	f.produce(f.admin, 0, "a", "b", "c", "d")
	expire := func(below int64) {
		f.request(&kmsg.DeleteRecordsRequest{TimeoutMillis: 60_000, Topics: []kmsg.DeleteRecordsRequestTopic{
			{Topic: f.topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: below}}},
		}})
	}
	expire(1)
	drivertest.WantProgress(t, r, 3, 1)
	expire(3)
	drivertest.Expect(t, r, "d")
	drivertest.WantProgress(t, r, 0, 2)
}

func TestOffsetsThatDoNotFitStopTheSourceUntilTheyAreSet(t *testing.T) {
	f := newFixture(t, 1)
	r := f.open("")
	f.setOffset(1)
	_, err := r.Check(t.Context())
	drivertest.WantReason(t, err, stream.Connecting)
	f.open(stream.TopicReplaced)
	f.produce(f.admin, 0, "a", "b")
	f.open(stream.TopicReplaced)
	f.setOffset(0)
	r = f.open("")
	_, next := drivertest.Read(t, r, 2)

	f.request(&kmsg.DeleteTopicsRequest{TimeoutMillis: 60_000, Topics: []kmsg.DeleteTopicsRequestTopic{{Topic: &f.topic}}})
	f.create(f.topic, 1)
	f.produce(f.client(), 0, "x", "y", "z")
	must(t, r.Commit(t.Context(), next))
	_, err = r.Check(t.Context())
	drivertest.WantReason(t, err, stream.TopicReplaced)
	f.open(stream.TopicReplaced)
	f.setOffset(0)
	drivertest.Expect(t, f.open(""), "x", "y", "z")
}

func TestRefusalsHaveReasons(t *testing.T) {
	f := newFixture(t, 0)
	f.open(stream.TopicNotFound)
	drivertest.WantReason(t, f.writer().Write(t.Context(), drivertest.Event("x"), "k"), stream.TopicNotFound)
	f.create(f.topic, 1)
	f.source.ConsumerGroup = f.topic
	r := f.open("")
	f.source.Name = "second"
	f.open(stream.GroupInUse)

	f.produce(f.admin, 0, "a")
	must(t, f.client(kgo.ConsumerGroup(f.topic), kgo.ConsumeTopics(f.topic), kgo.DisableAutoCommit()).PollFetches(t.Context()).Err())
	_, err := r.Check(t.Context())
	drivertest.WantReason(t, err, stream.GroupInUse)

	f.source.ConsumerGroup, f.source.Topics = "", []string{f.topic + ".catalog"}
	f.create(f.topic+".catalog", 1)
	f.open("")
	f.create(f.topic+".fleet", 1)
	f.open(stream.NotAuthorized)
}

func TestAdvertisedBrokersMustBeAllowed(t *testing.T) {
	f := newFixture(t, 1, kfake.NumBrokers(2))
	must(t, f.fake.MoveTopicPartition(f.topic, 0, 1))
	a := drivertest.Access(t, nil)
	a.Allow = func(server string) error {
		if server != f.source.BootstrapServers[0] {
			return stream.Problemf(stream.ServerNotAllowed, "no")
		}
		return nil
	}
	f.openWith(a, stream.ServerNotAllowed)
}

func TestLoginsComeFromTheSecret(t *testing.T) {
	s := httptest.NewTLSServer(nil)
	s.Close()
	f := newFixture(t, 0, kfake.TLS(s.TLS), kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-512", "ann", "sesame"), kfake.SeedTopics(1, "orders"))
	f.source.Topics = []string{"orders"}
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
	for missing, want := range map[string]stream.Reason{"": "", "protocol": stream.SecretUnusable, "password": stream.SecretUnusable, "ca.crt": stream.LoginFailed} {
		secret := map[string]string{"protocol": "SASL_SSL\n", "sasl.mechanism": "SCRAM-SHA-512", "user": "\ufeffann", "password": "sesame\r\n", "ca.crt": ca}
		delete(secret, missing)
		f.openWith(drivertest.Access(t, secret), want)
	}
}

func TestAChangeOfLeaderInterruptsNothing(t *testing.T) {
	f := newFixture(t, 1, kfake.NumBrokers(3))
	r, w := f.open(""), f.writer()
	for i := range int32(4) {
		must(t, f.fake.MoveTopicPartition(f.topic, 0, i%3))
		f.fake.RehashCoordinators()
		var writes sync.WaitGroup
		for range 100 {
			writes.Go(func() {
				if err := w.Write(t.Context(), drivertest.Event(fmt.Sprint(i)), "k"); err != nil {
					t.Error(err)
				}
			})
		}
		writes.Wait()
		drivertest.Expect(t, r, slices.Repeat([]string{fmt.Sprint(i)}, 100)...)
	}
}

func TestAnOldFormatStopsOnlyItsPartition(t *testing.T) {
	f := newFixture(t, 2, kfake.NumBrokers(1))
	r := f.open("")
	f.produce(f.admin, 0, "behind the old record")
	f.produce(f.admin, 1, "a")
	f.fake.ControlKey(int16(kmsg.Fetch), func(request kmsg.Request) (kmsg.Response, error, bool) {
		return &kmsg.FetchResponse{Version: request.GetVersion(), Topics: []kmsg.FetchResponseTopic{{Topic: f.topic, Partitions: []kmsg.FetchResponseTopicPartition{
			{RecordBatches: (&kmsg.MessageV1{Magic: 1, MessageSize: 22}).AppendTo(nil)},
		}}}}, nil, true
	})
	drivertest.Expect(t, r, "a")
	progress, err := r.Check(t.Context())
	must(t, err)
	drivertest.WantReason(t, progress.Stopped, stream.Undecodable)
}

func TestDecompressionIsChargedToTheNamespace(t *testing.T) {
	f := newFixture(t, 1)
	a, left, full := drivertest.Access(t, nil), int64(500_000), errors.New("full")
	a.Reserve = func(_ context.Context, n int64) (func(), error) {
		if left -= n; left < 0 {
			return nil, full
		}
		return func() {}, nil
	}
	r := f.openWith(a, "")
	f.produce(f.client(kgo.ProducerBatchCompression(kgo.GzipCompression())), 0, strings.Repeat("x", 900_000))
	if _, err := r.Read(t.Context()); !errors.Is(err, full) {
		t.Errorf("got %v", err)
	}
}

func TestASinkRestoresKeysAndTombstonesInJavasPartitions(t *testing.T) {
	const n = 40
	f := newFixture(t, 7)
	r, w := f.open(""), f.writer()
	c := f.client(kgo.RecordPartitioner(kgo.StickyKeyPartitioner(nil)), kgo.ConsumeTopics(f.topic))
	var records []*kgo.Record
	for i := range n {
		records = append(records, &kgo.Record{Key: []byte{'k', byte(6 * i)}, Value: [][]byte{nil, {}, {1}}[i%3]})
	}
	must(t, c.ProduceSync(t.Context(), records...).FirstErr())
	read, _ := drivertest.Read(t, r, n)
	for _, record := range read {
		must(t, w.Write(t.Context(), record.Event, "once"))
	}
	seen := map[string]int{}
	for got := 0; got < 2*n; {
		for _, record := range c.PollFetches(t.Context()).Records() {
			got++
			key := fmt.Sprint(record.Key, record.Partition, record.Value, record.Value == nil)
			seen[key]++
			if h := fmt.Sprintf("%s", record.Headers); seen[key] == 2 && (!strings.Contains(h, "{Idempotency-Key once}") || !strings.Contains(h, "{ce_specversion 1.0}")) {
				t.Errorf("got the headers %s", h)
			}
		}
	}
	if len(seen) != n {
		t.Errorf("the copies differ from the originals: %v", seen)
	}
}

func TestARejectedRecordTakesNoOtherWithIt(t *testing.T) {
	f := newFixture(t, 0)
	f.create(f.topic, 1, kmsg.CreateTopicsRequestTopicConfig{Name: "max.message.bytes", Value: new("2000")},
		kmsg.CreateTopicsRequestTopicConfig{Name: "cleanup.policy", Value: new("compact")})
	w := f.writer()
	var writes sync.WaitGroup
	for i := range 12 {
		e, rejected := drivertest.Event("x").With(event.Attribute{Name: "partitionkey", Value: "k"}), true
		switch {
		case i == 11:
			writes.Wait()
			e.Data = make([]byte, 3000)
		case i%4 == 1 && f.fake == nil: // the fake takes records without a key
			e.Attributes = nil
		default:
			rejected = false
		}
		writes.Go(func() {
			if err := w.Write(t.Context(), e, "k"); errors.Is(err, driver.ErrRejected) != rejected || !rejected && err != nil {
				t.Errorf("record %d: %v", i, err)
			}
		})
	}
	writes.Wait()
}

func TestARecreatedTopicWithoutOffsetsStopsTheSource(t *testing.T) {
	f := newFixture(t, 1)
	progress, err := f.open("").Check(t.Context())
	must(t, err)
	a := drivertest.Access(t, nil)
	a.TopicIDs, f.source.ConsumerGroup = progress.TopicIDs, f.topic+"-expired"
	f.openWith(a, "")
	f.request(&kmsg.DeleteTopicsRequest{TimeoutMillis: 60_000, Topics: []kmsg.DeleteTopicsRequestTopic{{Topic: &f.topic}}})
	f.create(f.topic, 1)
	f.produce(f.client(), 0, "x")
	f.source.ConsumerGroup = f.topic + "-deleted" // Kafka deletes the offsets only after a while
	f.openWith(a, stream.TopicReplaced)
	f.setOffset(0)
	drivertest.Expect(t, f.openWith(a, ""), "x")
}

func TestAskingForTheLagCommitsNothing(t *testing.T) {
	f := newFixture(t, 1)
	f.produce(f.admin, 0, "a", "b", "c")
	for range 2 {
		if lag, err := (Driver{}).Lag(t.Context(), &f.source, drivertest.Access(t, nil)); err == nil {
			t.Errorf("a group without offsets has a lag of %d", lag)
		}
	}
	f.setOffset(1)
	if lag, err := (Driver{}).Lag(t.Context(), &f.source, drivertest.Access(t, nil)); err != nil || lag != 2 {
		t.Errorf("got %d, %v", lag, err)
	}
}

// overlongMetadata claims a million brokers, and has none.
type overlongMetadata struct{ kmsg.Response }

func (overlongMetadata) AppendTo(b []byte) []byte { return append(b, 0, 0, 0, 0, 0, 0x10, 0, 0) }

func TestALengthBeyondTheAnswerIsRefused(t *testing.T) {
	f := newFixture(t, 0, kfake.NumBrokers(1))
	f.fake.ControlKey(int16(kmsg.Metadata), func(request kmsg.Request) (kmsg.Response, error, bool) {
		f.fake.KeepControl()
		return overlongMetadata{request.ResponseKind()}, nil, true
	})
	if _, err := (Driver{}).OpenReader(t.Context(), &f.source, drivertest.Access(t, nil)); !strings.Contains(fmt.Sprint(err), "answer to Metadata is malformed") {
		t.Errorf("got %v", err)
	}
}
