package natsserver

import (
	"context"
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// The store relies on a safe shutdown. nats-server 2.15.2 fails this test: it closed a consumer that was still applying Raft entries, and
// saved a state that lacked deliveries. The test only delays the server's goroutines, as a busy machine would.
func TestAStoppedServerKeepsTheUnackedMessagesOfASlowReplica(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(*server.Server){
		"plain":     (*server.Server).Shutdown,
		"lame duck": (*server.Server).LameDuckShutdown,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			start := clusterStarter(t)
			servers := []*server.Server{start(0), start(1), start(2)}
			js, consumer := replicatedConsumer(t, servers[0])
			n := 1
			if servers[n].Name() == consumer.CachedInfo().Cluster.Leader {
				n = 2
			}
			slow := delayReplica(t, servers[n])

			fetch := func() jetstream.Msg {
				m, err := consumer.Next()
				must(t, err)
				return m
			}
			unacked := 0
			for ; !slow.hasDeliveryAtRisk(); unacked++ {
				for range 2 {
					_, err := js.Publish(t.Context(), "s", nil)
					must(t, err)
				}
				must(t, fetch().Ack())
				fetch() // Sooner or later this delivery shares a Raft batch with the ack.
			}
			slow.applyDuring(t, func() { stop(servers[n]) })
			servers[n].WaitForShutdown()

			restarted := start(n)
			var state *server.ConsumerState
			await.For(t, "the replica to replay its log", func() bool {
				replica, node := replicaOn(restarted)
				if node == nil || !node.Current() || applies(node) {
					return false
				}
				readLocked(replica, func(c reflect.Value) { state, _ = (*pointer[server.ConsumerStore](c, "store")).State() })
				return state != nil && state.Delivered.Stream == uint64(2*unacked) && len(state.Pending) <= unacked
			})
			if len(state.Pending) < unacked {
				t.Errorf("the replica knows only %d of %d unacked messages", len(state.Pending), unacked)
			}
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// clusterStarter returns a function that starts or restarts the nth of three servers.
func clusterStarter(t *testing.T) func(n int) *server.Server {
	var dirs, routes []string
	for range 3 {
		dirs, routes = append(dirs, t.TempDir()), append(routes, brokertest.FreeAddress(t))
	}
	return func(n int) *server.Server {
		s, err := server.NewServer(&server.Options{
			ServerName: fmt.Sprint("s-", n), Host: "127.0.0.1", Port: server.RANDOM_PORT, NoSigs: true, JetStream: true, StoreDir: dirs[n],
			Cluster: server.ClusterOpts{Name: "test", Host: "127.0.0.1", Port: int(netip.MustParseAddrPort(routes[n]).Port())},
			Routes:  server.RoutesFromStr("nats://" + strings.Join(routes, ",nats://")),
		})
		must(t, err)
		s.Start()
		t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
		return s
	}
}

// replicatedConsumer creates the replicated stream "s" and its consumer "c".
func replicatedConsumer(t *testing.T, s *server.Server) (js jetstream.JetStream, c jetstream.Consumer) {
	conn, err := nats.Connect("", nats.InProcessServer(s))
	must(t, err)
	t.Cleanup(conn.Close)
	js, err = jetstream.New(conn, jetstream.WithDefaultTimeout(testTimeout))
	must(t, err)
	await.For(t, "the consumer", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second) // nobody answers until the cluster has a leader
		defer cancel()
		stream, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "s", Replicas: 3})
		if err == nil {
			c, err = stream.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "c", AckWait: time.Hour})
		}
		return err
	})
	return js, c
}

// replicaOn returns the server's replica of the consumer "c". The node is nil while the server has no such replica.
func replicaOn(s *server.Server) (replica reflect.Value, node server.RaftNode) {
	replica = accountStreams(s)
	for _, step := range [][2]string{{"streams", "s"}, {"consumers", "c"}} {
		readLocked(replica, func(v reflect.Value) {
			replica = reflect.Indirect(field(v, step[0]).MapIndex(reflect.ValueOf(step[1])))
		})
	}
	readLocked(replica, func(c reflect.Value) { node = *pointer[server.RaftNode](c, "node") })
	return replica, node
}

// slowReplica is a consumer's replica whose committed Raft entries stay in the apply queue.
type slowReplica struct {
	consumer, queue reflect.Value
	node            server.RaftNode
	mu              *sync.Mutex // the queue's mutex
}

// delayReplica hides new entries from the replica in the same way as a barrier.
func delayReplica(t *testing.T, s *server.Server) (r slowReplica) {
	await.For(t, "the replica", func() bool {
		r.consumer, r.node = replicaOn(s)
		return r.node != nil && r.node.Current() && !applies(r.node)
	})
	r.queue = reflect.ValueOf(r.node.ApplyQ()).Elem()
	r.mu = pointer[sync.Mutex](r.queue, "Mutex")
	r.mu.Lock()
	defer r.mu.Unlock()
	*pointer[func(*server.CommittedEntry) uint64](r.queue, "calc") = func(*server.CommittedEntry) uint64 {
		*pointer[int](r.queue, "pos") = field(r.queue, "elts").Len() + 1
		return 0
	}
	return r
}

// hasDeliveryAtRisk reports whether a queued batch has a delivery after an ack, and a later batch has a delivery before any ack.
func (r slowReplica) hasDeliveryAtRisk() bool {
	const deliveryOp, ackOp = 7, 8
	r.mu.Lock()
	defer r.mu.Unlock()
	dropped := false
	for _, batch := range *pointer[[]*server.CommittedEntry](r.queue, "elts") {
		if batch == nil {
			continue
		}
		acked := false
		for _, e := range batch.Entries {
			switch {
			case e.Type != server.EntryNormal:
			case e.Data[0] == ackOp:
				acked = true
			case e.Data[0] == deliveryOp && acked:
				dropped = true
			case e.Data[0] == deliveryOp && dropped:
				return true
			}
		}
	}
	return false
}

// applyDuring calls stop, and lets the replica apply its entries after it is told to quit but before its state is saved.
func (r slowReplica) applyDuring(t *testing.T, stop func()) {
	await.For(t, "all entries to be committed", func() bool {
		last, committed, _ := r.node.Progress()
		return last == committed
	})
	var closed chan struct{}
	var client *sync.RWMutex // The server needs this mutex between closing the consumer and saving its state.
	readLocked(r.consumer, func(c reflect.Value) {
		closed, client = *pointer[chan struct{}](c, "mqch"), pointer[sync.RWMutex](field(c, "client").Elem(), "mu")
	})
	client.Lock()
	r.mu.Lock()
	field(r.queue, "calc").SetZero()
	field(r.queue, "pos").SetZero()
	wake(*pointer[chan struct{}](r.queue, "ch"))
	var stopping sync.WaitGroup
	stopping.Go(stop)
	select {
	case <-closed:
	case <-time.After(testTimeout):
		t.Error("the replica was never told to quit")
	}
	r.mu.Unlock()
	func() {
		defer client.Unlock()
		await.For(t, "the entries to be applied", func() bool { return !applies(r.node) })
	}()
	stopping.Wait()
}
