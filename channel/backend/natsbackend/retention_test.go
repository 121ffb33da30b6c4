package natsbackend

import (
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// oneStream returns a Config for the cluster that stores all logs in one stream.
func oneStream(c brokertest.Cluster) Config {
	config := replicated(c.Addresses())
	config.Streams = 1
	return config
}

// Groups are created while a node is down. When that node returns and becomes leader, it must have the groups' records. With
// interest retention, they would be lost.
func TestRetention_AReturningNodeKeepsTheRecordsOfNewGroups(t *testing.T) {
	t.Parallel()
	c := brokertest.StartCluster(t)
	b := connectTo(t, oneStream(c))
	makeLog(t, b, false, "g")
	c.Elect(t, c[0])
	c[2].Stop()
	logs := make([]string, 16)
	for i := range logs {
		logs[i] = makeLog(t, b, false, "g")
		publish(t, b, logs[i], "while the node is away")
	}
	c[2].Restart(t)
	c.AwaitReplicas(t)
	c.Elect(t, c[2])
	lost := 0
	for _, log := range logs {
		publish(t, b, log, "afterwards")
		if d := receive(t, subscribe(t, b, log, "g", backend.Options{})); string(d.Data) == "afterwards" {
			lost++
		}
	}
	if lost > 0 {
		t.Errorf("%d of %d records are lost", lost, len(logs))
	}
}

func streamOf(t *testing.T, b *Backend) (i *jetstream.StreamInfo) {
	t.Helper()
	await.For(t, "the stream", func() (err error) {
		i, err = b.shards[0].info(ctxOf(t), ">")
		return err
	})
	return i
}

func awaitRetention(t *testing.T, b *Backend, want jetstream.RetentionPolicy) {
	t.Helper()
	await.For(t, want.String()+" retention", func() bool { return streamOf(t, b).Config.Retention == want })
}

// staysInterest checks that the stream keeps interest retention for longer than b would need to convert it.
func staysInterest(t *testing.T, b *Backend, while string, meanwhile func()) {
	t.Helper()
	for end := time.Now().Add(b.olderHold() + 2*time.Second); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		if meanwhile(); streamOf(t, b).Config.Retention != jetstream.InterestPolicy {
			t.Fatalf("the stream was converted while %s", while)
		}
	}
}

// A client with OwnStore plays the older release, as both use interest retention. The dispatcher's tests run a real older release.
func TestRetention_IsConvertedOnceOlderProcessesAreGoneAndBack(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for several conversions")
	}
	t.Parallel()
	c := brokertest.StartCluster(t)
	config := oneStream(c)
	config.AckWait, config.OwnStore = time.Second, true
	older := connectTo(t, config)
	log, busy := makeLog(t, older, false, "g"), makeLog(t, older, false)
	config.OwnStore = false
	b := connectTo(t, config)
	publish(t, b, log, "before")
	staysInterest(t, b, "an older process was idle", func() {})
	b.mayNotList.Store(true)
	staysInterest(t, b, "an older process published", func() { publish(t, older, busy, "r") })

	c.Elect(t, c[0])
	c[2].Stop()
	closeBackend(t, older)
	staysInterest(t, b, "a node was away", func() {})
	c[2].Restart(t)
	awaitRetention(t, b, jetstream.LimitsPolicy)

	await.Through(t, backend.ErrUnavailable, "the downgrade", func() error { return b.Downgrade(ctxOf(t)) })
	makeLog(t, b, false, "g")
	staysInterest(t, b, "an older process was expected", func() {})
	if d := receive(t, subscribe(t, b, log, "g", backend.Options{})); string(d.Data) != "before" {
		t.Errorf("received %q, want the record from before the conversions", d.Data)
	}
}

// deletedSearch works around a fault of nats-server 2.11 (see "make test-nats"). This test checks only that it loses no record.
func TestDeletedSearch_AcksTheGapsAndNoStoredRecord(t *testing.T) {
	t.Parallel()
	b := connectTo(t, oneStream(brokertest.StartCluster(t)))
	log, other := makeLog(t, b, false, "g"), makeLog(t, b, false, "g")
	awaitRetention(t, b, jetstream.LimitsPolicy)
	m := subscribe(t, b, log, "g", backend.Options{})
	var stored []uint64
	for between := range 4 {
		for range between {
			publish(t, b, other, "r")
		}
		publish(t, b, log, "r")
		stored = append(stored, receive(t, m).Offset)
	}
	acks, err := b.nc.SubscribeSync("$JS.ACK.>")
	if err != nil {
		t.Fatal(err)
	}
	search := deletedSearch{m: m}
	await.For(t, "the end of the walk", func() bool {
		if i, err := b.consumerInfo(ctxOf(t), 0, m.consumer); err == nil {
			search.advance(ctxOf(t), i)
		}
		return !search.since.IsZero()
	})
	for last := uint64(0); last != stored[3]-1; {
		msg, err := acks.NextMsgWithContext(ctxOf(t))
		if err != nil {
			t.Fatal(err)
		}
		if meta, _ := parseReply(msg.Subject); string(msg.Data) == "+ACK" {
			if last = meta.sequence; slices.Contains(stored, last) {
				t.Fatalf("the stored record %d was acked", last)
			}
		}
	}
}

func TestCatalog_IsNotTakenForReplacedWhenANodeReportsAnotherCreationTime(t *testing.T) {
	t.Parallel()
	b := connectTo(t, oneStream(brokertest.StartCluster(t)))
	log, c := makeLog(t, b, false, "g"), b.catalog
	c.renewing.Lock()
	c.created = c.created.Add(time.Millisecond)
	c.renewing.Unlock()
	await.For(t, "the catalog", func() error { return c.renew(ctxOf(t)) })
	if c.isLost(log) {
		t.Error("the log counts as lost")
	}
}
