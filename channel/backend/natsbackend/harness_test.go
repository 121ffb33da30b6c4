package natsbackend

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/backendtest"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

const testAckWait = 2 * time.Second

// TestEmbedded runs the conformance suite on an embedded server, as the standalone process uses.
func TestEmbedded(t *testing.T) {
	if testing.Short() {
		t.Skip("TestExternal runs the same suite")
	}
	backendtest.Run(t, embedded(false))
}

// TestLateGroups runs the conformance suite with Config.LateGroups, which delays creating consumers until a log's first record.
func TestLateGroups(t *testing.T) {
	if testing.Short() {
		t.Skip("runs the whole suite once more")
	}
	backendtest.Run(t, embedded(true))
}

// TestQuietLogs runs the conformance suite with Log.Quiet, which delays adding a log's subject until its first record.
func TestQuietLogs(t *testing.T) {
	if testing.Short() {
		t.Skip("runs the whole suite once more")
	}
	backendtest.Run(t, func(t testing.TB) backendtest.Harness {
		h := embedded(false)(t)
		connect := h.Connect
		h.Connect = func(t testing.TB) backend.Backend { return quiet{connect(t).(*Backend)} }
		return h
	})
}

// quiet is a Backend that sets Quiet on every log that it creates.
type quiet struct{ *Backend }

func (q quiet) EnsureLog(ctx context.Context, l backend.Log) (backend.Incarnation, error) {
	l.Quiet = true
	return q.Backend.EnsureLog(ctx, l)
}

func embedded(lateGroups bool) func(testing.TB) backendtest.Harness {
	return func(t testing.TB) backendtest.Harness {
		s, err := StartServer(ServerConfig{Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { stopServer(t, s) })
		return backendtest.Harness{
			Connect: func(t testing.TB) backend.Backend {
				return connect(t, Config{Server: s, AckWait: testAckWait, LateGroups: lateGroups})
			},
			Facts: backendtest.Facts{AckWait: testAckWait, AckFlush: ackFlush, Dedup: true},
		}
	}
}

// TestExternal runs the conformance suite on a server in a separate process. The suite kills it with SIGKILL and cuts connections.
func TestExternal(t *testing.T) {
	backendtest.Run(t, newExternal)
}

// TestPartitions runs the conformance suite on partitions of logs.
func TestPartitions(t *testing.T) {
	if testing.Short() {
		t.Skip("runs the whole suite once more")
	}
	backendtest.Run(t, backendtest.Partitions(newExternal))
}

func newExternal(t testing.TB) backendtest.Harness {
	c := brokertest.Start(t)
	var proxies sync.Map // backend.Backend -> *brokertest.Proxy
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
			p := brokertest.StartProxy(t, c.Address)
			b := connect(t, Config{URL: "nats://" + p.Address(), AckWait: testAckWait})
			proxies.Store(b, p)
			return b
		},
		Kill:    func(t testing.TB, b backend.Backend) { of(t, b).Cut() },
		Cut:     func(t testing.TB, b backend.Backend) { of(t, b).Cut() },
		Mend:    func(t testing.TB, b backend.Backend) { of(t, b).Mend() },
		Restart: func(t testing.TB) { c.Restart(t) },
		Empty:   func(t testing.TB) { c.Empty(t) },
		Facts:   backendtest.Facts{AckWait: testAckWait, AckFlush: ackFlush, Dedup: true, Leaks: brokertest.ProxyRuns()},
	}
}

func connect(t testing.TB, c Config) *Backend {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	b, err := Connect(ctx, c)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func stopServer(t testing.TB, s *Server) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := s.Close(ctx); err != nil {
		t.Error(err)
	}
}
