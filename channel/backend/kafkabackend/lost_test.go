package kafkabackend

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// A wiped broker must be detected even without topic IDs, which Kafka before 3.1 and some compatible brokers lack.
func TestLogsAreMadeAnewWithoutTopicIDs(t *testing.T) {
	t.Parallel()
	address, empty := startEmptiable(t, kfake.MaxVersions(kversion.V2_7_0()))
	b := connectTo(t, Config{Brokers: []string{address}})
	log := makeLog(t, b, false, "g")
	publish(t, b, log, "lost")
	empty(t)
	await.For(t, "find out", func() error {
		err := b.Publish(ctxOf(t), log, &backend.Record{})
		switch {
		case errors.Is(err, backend.ErrLost):
			return nil
		case err == nil || !errors.Is(err, backend.ErrUnavailable):
			t.Fatalf("Publish: %v, want ErrLost or ErrUnavailable", err)
		}
		return err
	})
	await.For(t, "make anew", func() error {
		_, err := b.EnsureLog(ctxOf(t), backend.Log{Name: log, Groups: &backend.Groups{{Name: "g"}}})
		if !errors.Is(err, backend.ErrUnavailable) { // retry ErrUnavailable: the backend may still be reloading its catalog
			must(t, err)
		}
		return err
	})
	publish(t, b, log, "new")
	if d := receive(t, subscribe(t, b, log, "g", backend.Options{})); string(d.Data) != "new" {
		t.Errorf("received %q", d.Data)
	}
}

// When the catalog topic loses records, subscriptions must keep working, because the topics that they read may be intact.
func TestACatalogThatLosesRecordsEndsNoSubscription(t *testing.T) {
	t.Parallel()
	fake := startFake(t, 1)
	b := connectTo(t, Config{Brokers: fake.ListenAddrs()})
	log := makeLog(t, b, false, "g")
	must(t, b.DeleteLog(ctxOf(t), makeLog(t, b, false)))
	sub := subscribe(t, b, log, "g", backend.Options{})
	catalog := b.catalog.reader.Partition.Topic
	var once atomic.Bool
	said := make(chan struct{})
	fake.ControlKey(int16(kmsg.Fetch), func(r kmsg.Request) (kmsg.Response, error, bool) {
		fake.KeepControl()
		asked := r.(*kmsg.FetchRequest).Topics
		if len(asked) != 1 || asked[0].Topic != catalog || once.Swap(true) {
			return nil, nil, false
		}
		answer := r.ResponseKind().(*kmsg.FetchResponse)
		topic, p := kmsg.NewFetchResponseTopic(), kmsg.NewFetchResponseTopicPartition()
		topic.Topic, p.ErrorCode = catalog, kerr.OffsetOutOfRange.Code
		topic.Partitions = append(topic.Partitions, p)
		answer.Topics = append(answer.Topics, topic)
		close(said)
		return answer, nil, true
	})
	_, _ = b.EnsureLog(ctxOf(t), backend.Log{Name: "test/other"}) // makes the catalog's reader fetch again
	<-said
	await.For(t, "make another log", func() error {
		_, err := b.EnsureLog(ctxOf(t), backend.Log{Name: "test/other"})
		return err
	})
	publish(t, b, log, "1")
	if d := receive(t, sub); string(d.Data) != "1" {
		t.Errorf("received %q", d.Data)
	}
	publish(t, b, "test/other", "2")
	publish(t, b, makeLog(t, b, false), "3")
}
