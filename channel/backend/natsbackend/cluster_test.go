package natsbackend

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/backendtest"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// replicated returns a Config for a cluster with three replicas. It sets Persist, because a new cluster takes time to form.
func replicated(addresses []string) Config {
	return Config{URL: "nats://" + strings.Join(addresses, ",nats://"), Replicas: 3, AckWait: testAckWait, Persist: true}
}

// One node is killed under load and restarted while the others keep working. The long version does this to each node in turn.
func TestALostNodeLosesNoRecord(t *testing.T) {
	t.Parallel()
	c := brokertest.StartCluster(t)
	var loads []*backendtest.Load
	var backends []*Backend
	for _, ordered := range []bool{false, true} {
		config := replicated(c.Addresses())
		config.RequestTimeout = 3 * time.Second // a publish sent to a dead node blocks for this long
		b := connectTo(t, config)
		loads, backends = append(loads, backendtest.StartLoad(t, b, ordered)), append(backends, b)
	}
	nodes := c[:1]
	if os.Getenv("SIDESTEP_LONG") != "" {
		nodes = c
	}
	for _, node := range nodes {
		goesOn(t, loads, 20)
		node.Kill()
		goesOn(t, loads, 20)
		node.Restart(t)
		for i, l := range loads {
			inSync(t, backends[i], l.Log)
		}
	}
	for _, l := range loads {
		l.Finish(t)
	}
}

// A node that is starting or being elected wrongly reports that a consumer has no unacked records. The backend must ignore such
// an answer and ask again.
func TestTheEmptyAnswerOfANodeThatStartsIsNotBelieved(t *testing.T) {
	t.Parallel()
	const records = 20
	b := connectTo(t, replicated(brokertest.StartCluster(t).Addresses()))
	log := makeLog(t, b, false, "g")
	publish(t, b, log, numbered("r", records)...)
	await.For(t, "the records to be counted", left(t, b, log, "g", records))
	var asked atomic.Int64
	if _, err := b.nc.Subscribe(b.config.api()+".CONSUMER.INFO.*.*", func(m *nats.Msg) {
		switch asked.Add(1) % 4 {
		case 1:
			_ = m.Respond([]byte(`{"name":"starting"}`)) // fake the empty answer of a starting node, which often beats the leader's
		case 3:
			_ = m.Respond([]byte(`{"name":"elected","cluster":{},"delivered":{"consumer_seq":20,"stream_seq":1000}}`))
		}
	}); err != nil {
		t.Fatal(err)
	}
	for range 100 {
		if lag, err := b.Lag(ctxOf(t), log, "g"); err != nil || lag.Records != records {
			t.Fatalf("%d of %d records are left: %v", lag.Records, records, err)
		}
	}
	if asked.Load() == 0 {
		t.Error("the test saw no request to answer")
	}
}

// inSync waits until all replicas of the log's stream and of the catalog are current, so that it is safe to kill another node.
func inSync(t *testing.T, b *Backend, log string) {
	t.Helper()
	stream, _ := subjectOf(t, b, log)
	for _, name := range []string{stream, b.names.catalogStream()} {
		await.For(t, "replicas", func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second) // time out early and retry, because nobody answers during an election
			defer cancel()
			s, err := b.js.Stream(ctx, name)
			if err != nil {
				return err
			}
			i := s.CachedInfo()
			if i.Cluster == nil || i.Cluster.Leader == "" || len(i.Cluster.Replicas) != 2 {
				return fmt.Errorf("stream %s: %+v", name, i.Cluster)
			}
			for _, r := range i.Cluster.Replicas {
				if !r.Current || r.Offline {
					return fmt.Errorf("stream %s: replica %s lags by %d", name, r.Name, r.Lag)
				}
			}
			return nil
		})
	}
}

// TestReplicated runs the conformance suite on a three-node cluster, killing all nodes at once wherever the suite kills the
// broker. It is slow, so normal runs rely on TestALostNodeLosesNoRecord instead.
func TestReplicated(t *testing.T) {
	if os.Getenv("SIDESTEP_LONG") == "" {
		t.Skip("takes minutes: set SIDESTEP_LONG=1")
	}
	backendtest.Run(t, newReplicated)
}

func newReplicated(t testing.TB) backendtest.Harness {
	c := brokertest.StartCluster(t)
	var proxies sync.Map // backend.Backend -> []*brokertest.Proxy
	each := func(t testing.TB, b backend.Backend, do func(*brokertest.Proxy)) {
		t.Helper()
		all, ok := proxies.Load(b)
		if !ok {
			t.Fatal("not a connection of this harness")
		}
		for _, p := range all.([]*brokertest.Proxy) {
			do(p)
		}
	}
	return backendtest.Harness{
		Connect: func(t testing.TB) backend.Backend {
			var all []*brokertest.Proxy
			var addresses []string
			for _, a := range c.Addresses() {
				p := brokertest.StartProxy(t, a)
				all, addresses = append(all, p), append(addresses, p.Address())
			}
			b := connect(t, replicated(addresses))
			proxies.Store(b, all)
			return b
		},
		Kill:    func(t testing.TB, b backend.Backend) { each(t, b, (*brokertest.Proxy).Cut) },
		Cut:     func(t testing.TB, b backend.Backend) { each(t, b, (*brokertest.Proxy).Cut) },
		Mend:    func(t testing.TB, b backend.Backend) { each(t, b, (*brokertest.Proxy).Mend) },
		Restart: func(t testing.TB) { c.Restart(t) },
		Facts: backendtest.Facts{
			AckWait: testAckWait, AckFlush: ackFlush, Dedup: true, Patience: 2 * time.Minute, Leaks: brokertest.ProxyRuns(),
		},
	}
}

// withLeaderlessGroup creates a log whose only consumer has no leader. The server leaves such a consumer out of its list, and the client
// library does not report that.
func withLeaderlessGroup(t *testing.T, seal bool) (*Backend, string) {
	t.Helper()
	cluster := brokertest.StartCluster(t)
	b := connectTo(t, oneStream(cluster))
	log := makeLog(t, b, false)
	stream, subject := subjectOf(t, b, log)
	// With two replicas, the consumer has no leader while either node is down.
	c, err := b.js.CreateConsumer(ctxOf(t), stream, jetstream.ConsumerConfig{Durable: "g", Description: "g", FilterSubject: subject, Replicas: 2})
	noError(t, err)
	// The library fills the gap in the list by returning a later consumer twice.
	_, err = b.js.CreateConsumer(ctxOf(t), stream, jetstream.ConsumerConfig{Durable: "later", FilterSubject: "other"})
	noError(t, err)
	publish(t, b, log, "waiting")
	if seal {
		noError(t, b.Seal(ctxOf(t), log))
	}
	_, port, _ := strings.Cut(c.CachedInfo().Cluster.Leader, "-")
	cluster[slices.IndexFunc(cluster.Addresses(), func(a string) bool { return strings.HasSuffix(a, ":"+port) })].Stop()
	await.For(t, "a list without the consumer", func() bool {
		m, err := b.nc.Request(b.shards[0].api("CONSUMER.LIST"), nil, 6*time.Second)
		return err == nil && strings.Contains(string(m.Data), `"missing":["g"]`)
	})
	return b, log
}

// A sealed log has no subject, so only its consumers show that a purged catalog must get its entry back.
func TestCatalog_DoesNotTakeALogWithoutALeaderForDeleted(t *testing.T) {
	t.Parallel()
	b, log := withLeaderlessGroup(t, true)
	e, _ := b.catalog.lastSeen(log)
	await.For(t, "the stream's leader", func() bool {
		_, err := b.shards[0].info(ctxOf(t), "")
		return err == nil
	})
	_, err := b.catalog.restore(ctxOf(t), e)
	wantError(t, "restore the entry", err, backend.ErrUnavailable)
}

func TestDeleteIf_DoesNotOverlookAGroupWithoutALeader(t *testing.T) {
	t.Parallel()
	b, log := withLeaderlessGroup(t, false)
	_, err := b.DeleteIf(ctxOf(t), log, func(groups []string) (bool, error) {
		t.Errorf("the deletion was decided by the groups %q", groups)
		return false, nil
	})
	wantError(t, "delete the log", err, backend.ErrUnavailable)
}
