package kafkabroker

import (
	"context"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// This file provides Kafka brokers for tests. A broker takes seconds to start, so the tests of one binary can share one:
//
//	SIDESTEP_KAFKA=host:port ---> that one, which is neither killed nor restarted
//	java and mvn are there   ---> a child of the test binary (package kafkabroker)
//	neither                  ---> the test is skipped, and says so
//
// TestMain should end with os.Exit(kafkabroker.RunTests(m)), which also prints which broker was used.

// Variable is the environment variable that points the tests at an existing broker.
const Variable = "SIDESTEP_KAFKA"

// startTimeout is how long a broker may take to start, including the first download of its jars.
const startTimeout = 10 * time.Minute

var shared struct {
	once   sync.Once
	dir    string
	broker *Broker
	err    error
	note   string
}

// TestBroker is a Kafka broker for a test. The test may kill it only if Ours returns true.
type TestBroker struct {
	Address, SecureAddress string
	b                      *Broker
}

// RunTests runs the tests, stops the shared broker, prints which broker was used, and returns the exit status.
func RunTests(m *testing.M) int {
	status := m.Run()
	if shared.broker != nil {
		shared.broker.Kill()
		os.RemoveAll(shared.dir)
	}
	if shared.note != "" {
		fmt.Println("kafkabroker: broker used:", shared.note)
	}
	return status
}

// Shared returns the broker that all tests of the binary share.
func Shared(t testing.TB) *TestBroker {
	t.Helper()
	skipShort(t)
	if address := os.Getenv(Variable); address != "" {
		shared.note = "the one at " + address + " (" + Variable + ")"
		return &TestBroker{Address: address}
	}
	if err := Available(); err != nil {
		shared.note = "none but fakes: " + err.Error()
		t.Skipf("%v; %s=host:port would have the tests use another", err, Variable)
	}
	shared.once.Do(func() {
		if shared.dir, shared.err = os.MkdirTemp("", "sidestep-kafka-"); shared.err != nil {
			return
		}
		ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
		defer cancel()
		shared.broker, shared.err = Start(ctx, Options{Dir: shared.dir, ShortLived: true})
		shared.note = "Apache Kafka " + Version + " (KRaft, one node), started for the tests"
	})
	if shared.err != nil {
		t.Fatal(shared.err)
	}
	return &TestBroker{Address: shared.broker.Address, b: shared.broker}
}

// SharedRuns makes goleak ignore the goroutine that waits for the shared broker.
func SharedRuns() goleak.Option {
	return goleak.IgnoreAnyFunction("github.com/sidestep-dev/sidestep/internal/testing/kafkabroker.(*Broker).start.func1")
}

func skipShort(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("needs a Kafka broker: run it without -short")
	}
}

// StartForTest returns a broker for one test.
func StartForTest(t testing.TB, o Options) *TestBroker {
	t.Helper()
	skipShort(t)
	if err := Available(); err != nil {
		t.Skip(err)
	}
	o.Dir, o.ShortLived = t.TempDir(), true
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	b, err := Start(ctx, o)
	if b != nil {
		t.Cleanup(b.Kill)
	}
	if err != nil {
		t.Fatal(err)
	}
	return &TestBroker{Address: b.Address, SecureAddress: b.SecureAddress, b: b}
}

// StartPairForTest returns the two brokers of a cluster for one test. The first is also its controller.
func StartPairForTest(t testing.TB) (first, second *TestBroker) {
	t.Helper()
	first = StartForTest(t, Options{})
	return first, StartForTest(t, Options{first: first.b})
}

// Ours reports whether the test started the broker, and so may kill it.
func (b *TestBroker) Ours() bool { return b.b != nil }

// Kill ends the broker with SIGKILL.
func (b *TestBroker) Kill() { b.b.Kill() }

// Again restarts a killed broker with its stored data.
func (b *TestBroker) Again(t testing.TB) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	if err := b.b.Again(ctx); err != nil {
		t.Fatal(err)
	}
}

// Empty kills the broker and restarts it without its data.
func (b *TestBroker) Empty(t testing.TB) {
	t.Helper()
	b.Kill()
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	if err := b.b.Empty(ctx); err != nil {
		t.Fatal(err)
	}
}

// Restart kills the broker and restarts it with its stored data.
func (b *TestBroker) Restart(t testing.TB) {
	t.Helper()
	b.Kill()
	b.Again(t)
}
