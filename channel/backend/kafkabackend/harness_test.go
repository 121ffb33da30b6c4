package kafkabackend

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/backendtest"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

const testAckWait = 2 * time.Second

// TestBroker runs the conformance suite on a real broker. Each test that kills the broker gets a fresh one, because a broker with
// many topics restarts slowly.
func TestBroker(t *testing.T) { backendtest.Run(t, newBroker) }

// TestPartitions is like TestBroker, but runs the suite on partitions of logs.
func TestPartitions(t *testing.T) {
	if !long() {
		t.Skip("SIDESTEP_LONG=1 runs the suite for them, too")
	}
	backendtest.Run(t, backendtest.Partitions(newBroker))
}

func newBroker(t testing.TB) backendtest.Harness {
	b := kafkabroker.Shared(t)
	restart := false
	if b.Ours() && strings.Contains(t.Name(), "/alone/") {
		b, restart = kafkabroker.StartForTest(t, kafkabroker.Options{}), true
	}
	h := newHarness(b.Address)
	if restart {
		h.Restart, h.Empty = b.Restart, b.Empty
	}
	h.Facts.Patience = 2 * time.Minute
	h.Facts.Leaks = append(h.Facts.Leaks, kafkabroker.SharedRuns())
	return h
}

// newHarness connects to a broker through proxies. Each test has its own topic prefix, and so sees an empty broker.
func newHarness(address string) backendtest.Harness {
	var proxies sync.Map // backend.Backend -> *brokertest.Proxy
	var prefixes sync.Map
	of := func(t testing.TB, b backend.Backend) *brokertest.Proxy {
		t.Helper()
		p, ok := proxies.Load(b)
		if !ok {
			t.Fatal("not a connection of this harness")
		}
		return p.(*brokertest.Proxy)
	}
	return backendtest.Harness{
		Connect: func(t testing.TB) backend.Backend {
			prefix, _ := prefixes.LoadOrStore(t.Name(), "t-"+strings.ToLower(rand.Text()[:12]))
			p := brokertest.StartProxy(t, address)
			b := connect(t, Config{
				Brokers: []string{address}, Dial: through(p), Prefix: prefix.(string), AckWait: testAckWait, Partitions: 3,
				Logger: traced(t),
			})
			proxies.Store(b, p)
			return b
		},
		Kill:  func(t testing.TB, b backend.Backend) { of(t, b).Cut() },
		Cut:   func(t testing.TB, b backend.Backend) { of(t, b).Cut() },
		Mend:  func(t testing.TB, b backend.Backend) { of(t, b).Mend() },
		Facts: backendtest.Facts{AckWait: testAckWait, Patience: time.Minute, Leaks: brokertest.ProxyRuns()},

		AwaitJoined: awaitJoined,
	}
}

// awaitJoined waits until each member's process has read its own msgEnter, and all of them name the same leader.
func awaitJoined(t testing.TB, members []backend.Leader) {
	t.Helper()
	await.For(t, "the members to join", func() error {
		leaders := make(map[string]bool)
		for i, m := range members {
			g := m.(*member).group
			g.mu.Lock()
			status, leader := g.role.status, g.role.leader
			g.mu.Unlock()
			if status != in {
				return fmt.Errorf("member %d is not in the group", i)
			}
			leaders[leader] = true
		}
		if len(leaders) > 1 {
			return fmt.Errorf("they name %d leaders", len(leaders))
		}
		return nil
	})
}

// long reports whether tests that take minutes should run.
func long() bool { return os.Getenv("SIDESTEP_LONG") == "1" }

// through returns a dial function that always connects to the proxy, whatever address the brokers advertise.
func through(p *brokertest.Proxy) func(context.Context, string, string) (net.Conn, error) {
	return to(p.Address())
}

// to returns a dial function that always connects to address.
func to(address string) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, network, address)
	}
}

func connect(t testing.TB, c Config) *Backend {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	b, err := Connect(ctx, c)
	if err != nil {
		t.Fatal(err)
	}
	return b
}
