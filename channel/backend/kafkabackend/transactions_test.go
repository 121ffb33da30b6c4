package kafkabackend

import (
	"crypto/rand"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestOnlyCommittedTransactionsAreDelivered(t *testing.T) {
	t.Parallel()
	t.Run("fake", func(t *testing.T) { readTransactions(t, startFake(t, 1).ListenAddrs()[0]) })
	t.Run("broker", func(t *testing.T) { readTransactions(t, sharedBroker(t).Address) })
}

func readTransactions(t *testing.T, address string) {
	b := connectTo(t, Config{Brokers: []string{address}, Partitions: 1})
	log := makeLog(t, b, true, "early", "late")
	early := subscribe(t, b, log, "early", backend.Options{})
	producer := func() *kgo.Client {
		return client(t, address, kgo.TransactionalID(rand.Text()), kgo.TransactionTimeout(10*testTimeout), kgo.DefaultProduceTopic(topicNamed(t, b, log)))
	}
	begin := func(c *kgo.Client, batches ...string) {
		t.Helper()
		must(t, c.BeginTransaction())
		for _, data := range batches {
			must(t, c.ProduceSync(ctxOf(t), kgo.StringRecord(data)).FirstErr())
		}
	}
	wantBrowsed := func(want ...string) {
		t.Helper()
		var got []string
		must(t, b.BrowseGroup(ctxOf(t), log, "late", backend.Position{}, func(d *backend.Delivery) bool {
			got = append(got, string(d.Data))
			return true
		}))
		if !slices.Equal(got, want) {
			t.Errorf("browsing shows %q, want %q", got, want)
		}
	}
	want := []string{"before", "beside", "within", "between", "after"}
	wantReceived := func(s backend.Subscription, group string) {
		t.Helper()
		for _, data := range want {
			d := receive(t, s)
			if string(d.Data) != data {
				t.Fatalf("%s has received %q, want %q", group, d.Data, data)
			}
			must(t, s.Ack(d))
		}
		await.For(t, "no lag", func() bool { return settledAll(t, b, log, group)() == nil })
	}

	one, other := producer(), producer()
	publish(t, b, log, "before")
	begin(one, "aborted", "aborted too")
	begin(other, "beside")
	must(t, other.EndTransaction(ctxOf(t), kgo.TryCommit))
	publish(t, b, log, "within")
	wantBrowsed("before", "within")
	must(t, one.EndTransaction(ctxOf(t), kgo.TryAbort))
	begin(one, "between")
	must(t, one.EndTransaction(ctxOf(t), kgo.TryCommit))
	begin(one, "aborted again")
	must(t, one.EndTransaction(ctxOf(t), kgo.TryAbort))
	publish(t, b, log, "after")

	wantReceived(early, "early")
	wantBrowsed(want...)
	wantReceived(subscribe(t, b, log, "late", backend.Options{}), "late")
}
