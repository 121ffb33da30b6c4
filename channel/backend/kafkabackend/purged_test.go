package kafkabackend

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

// purge deletes all records of a topic with one partition, as kafka-delete-records.sh does.
func purge(t *testing.T, brokers []string, topic string) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...))
	must(t, err)
	defer client.Close()
	request := kmsg.NewPtrDeleteRecordsRequest()
	request.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: -1}}}}
	answer, err := request.RequestWith(ctxOf(t), client)
	must(t, err)
	must(t, kerr.ErrorForCode(answer.Topics[0].Partitions[0].ErrorCode))
}

func TestRecordsOutliveAPurgeOfTheCatalog(t *testing.T) {
	t.Parallel()
	brokers := startFake(t, 1).ListenAddrs()
	b := connectTo(t, Config{Brokers: brokers, Refresh: 100 * time.Millisecond})
	log, deleted := makeLog(t, b, false, "g"), makeLog(t, b, false, "g")
	parts := backend.SideLog(log, "g", "parts")
	must(t, errors.Join(backend.EnsureSideLog(ctxOf(t), b, parts), b.DeleteLog(ctxOf(t), deleted)))
	publish(t, b, log, "before")
	purge(t, brokers, b.catalog.reader.Partition.Topic)
	publish(t, b, log, "after")
	publish(t, b, parts, "part")

	var said testlog.Buffer
	next := connectTo(t, Config{Brokers: brokers, Prefix: b.config.Prefix, Logger: said.Logger(), Refresh: time.Hour})
	await.For(t, "the side log", func() error {
		_, err := next.IsOrdered(ctxOf(t), parts)
		return err
	})
	must(t, b.Close(context.Background()))
	for log, records := range map[string][]string{log: {"before", "after"}, parts: {"part"}} {
		sub, left := subscribe(t, next, log, "g", backend.Options{}), make(map[string]bool)
		for range records {
			left[string(receive(t, sub).Data)] = true
		}
		for _, want := range records {
			if !left[want] {
				t.Errorf("log %s lacks %q", log, want)
			}
		}
	}
	if _, err := next.IsOrdered(ctxOf(t), deleted); !errors.Is(err, backend.ErrNotFound) {
		t.Errorf("the deleted log: %v", err)
	}
	must(t, next.restoreCatalog(ctxOf(t)))
	if strings.Contains(said.String(), "written back") {
		t.Errorf("a later process restores the catalog again: %s", said.String())
	}
}

// After a broker loses the catalog's last records, an entry may be restored at a lower offset than before. It must still be valid.
func TestClaimsThatAreWrittenBackAfterATruncationCountForANewProcess(t *testing.T) {
	t.Parallel()
	brokers := startFake(t, 1).ListenAddrs()
	b := connectTo(t, Config{Brokers: brokers, Refresh: time.Hour})
	log := makeLog(t, b, false, "g")
	publish(t, b, log, "1")
	e, _ := b.catalog.lookup(log)
	beyondTheEnd := *e
	beyondTheEnd.birth = 1000
	b.catalog.mu.Lock()
	b.catalog.logs[log].live[e.Incarnation] = &beyondTheEnd
	b.catalog.mu.Unlock()
	b.catalog.forgetDeletions()
	must(t, b.restoreCatalog(ctxOf(t)))
	end := b.catalog.reader.Position()
	if now, _ := b.catalog.lookup(log); now.offset != end-1 || now.Birth != nil {
		t.Errorf("the claim is at offset %d of %d, with the birth %v", now.offset, end, now.Birth)
	}
	if d := receive(t, subscribe(t, connectTo(t, Config{Brokers: brokers, Prefix: b.config.Prefix}), log, "g", backend.Options{})); string(d.Data) != "1" {
		t.Errorf("received %q", d.Data)
	}
}
