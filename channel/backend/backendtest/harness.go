package backendtest

import (
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Harness gives the suite an initially empty broker, with functions to connect to it and to inject failures.
//
// To implement it, write a func(testing.TB) Harness that starts a broker on its own data directory (t.TempDir), stops it in
// t.Cleanup, and returns a Harness whose functions close over it. Only Connect is required: tests that need a nil function are
// skipped. All functions may be called from several tests at once, except Restart, whose test has the broker to itself.
//
//	func newHarness(t testing.TB) backendtest.Harness {
//		s := startBroker(t, t.TempDir()) // and t.Cleanup(s.stop)
//		return backendtest.Harness{
//			Connect: func(t testing.TB) backend.Backend { return open(t, s.address()) },
//			Restart: func(t testing.TB) { s.kill9(t); s.start(t) },
//			Facts:   backendtest.Facts{AckWait: 2 * time.Second, Dedup: true},
//		}
//	}
//
// For Kill and Cut, give each connection its own dialer (or small proxy) that can be told to fail. Keep a map from each backend
// to its dialer; a sync.Map will do.
type Harness struct {
	// Connect opens a new connection to the broker, as another process would. The suite closes it before the test ends.
	// Connections must not share anything that Kill or Cut would break.
	Connect func(t testing.TB) backend.Backend

	// Kill simulates a SIGKILL of the process that holds b. Once Kill returns, nothing from b may reach the broker: no acks,
	// heartbeats or disconnect messages. Afterwards the suite calls only Close on b and its subscriptions, and ignores the
	// result. Close must still stop b's goroutines in bounded time.
	Kill func(t testing.TB, b backend.Backend)

	// Cut breaks b's connection without notifying b, and prevents reconnecting until Mend is called. The suite calls Mend after
	// every Cut. Set both or neither.
	Cut, Mend func(t testing.TB, b backend.Backend)

	// Restart kills the broker abruptly (SIGKILL, if it is a process) and starts it again with the same data and address. It
	// returns when the broker accepts connections. Existing backends are expected to reconnect by themselves.
	Restart func(t testing.TB)

	// Empty is like Restart, but the broker comes back without its data.
	Empty func(t testing.TB)

	// AwaitJoined waits until the subscriptions have joined their group, and agree on its leader. Set it if Subscribe returns before that,
	// because a late member may take over from a backend.Leader. If it is nil, the tests run without waiting.
	AwaitJoined func(t testing.TB, members []backend.Leader)

	Facts Facts
}

// Facts describe a broker to the suite. The zero value describes a broker that is instant and does
// not deduplicate.
type Facts struct {
	// AckWait is how long the broker waits before it redelivers the records of a dead or disconnected member: JetStream's ack
	// wait, or Kafka's session timeout. Choose the shortest time in which heartbeats are reliable on a busy machine, 1 to 2 s.
	// The slow-handler test holds records for three times as long.
	AckWait time.Duration

	// AckFlush is how long the broker takes to persist an ack. A broker that is killed sooner may redeliver the record (see `kill
	// -9` in docs/flows/guarantees.md). A negative value means that a kill may lose an ack of any age.
	AckFlush time.Duration

	// Dedup says that the broker drops a second record with the same Record.Dedup.
	Dedup bool

	// Patience is how long the suite waits for something that it expects to happen. 0 means 30 s.
	Patience time.Duration

	// Leaks lists goroutines that may outlive Close, for example because a library never stops them.
	Leaks []goleak.Option
}

func (f Facts) patience() time.Duration {
	if f.Patience > 0 {
		return f.Patience
	}
	return 30 * time.Second
}
