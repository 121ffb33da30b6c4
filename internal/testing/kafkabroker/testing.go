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

// This file gives tests a real Kafka broker: one for all tests of a
// binary, as it takes seconds to start, or one of their own.
//
//	SIDESTEP_KAFKA=host:port ---> that one, which is neither killed nor restarted
//	java and mvn are there   ---> a child of the test binary (package kafkabroker)
//	neither                  ---> the test is skipped, and says so
//
// TestMain ends with os.Exit(kafkatest.Run(m)), which also prints which broker it was.

// Variable names the broker to use.
const Variable = "SIDESTEP_KAFKA"

// patience is how long a broker may take to start; the first time its jars have
// to be fetched.
const patience = 10 * time.Minute

var shared struct {
	once   sync.Once
	dir    string
	broker *Broker
	err    error
	note   string
}

// TestBroker is a Kafka broker that a test may use, and hurt if it is ours.
type TestBroker struct {
	Address, SecureAddress string
	b                      *Broker
}

// RunTests runs the tests, says which broker they used, and returns the exit status.
func RunTests(m *testing.M) int {
	status := m.Run()
	if shared.broker != nil {
		shared.broker.Kill()
		os.RemoveAll(shared.dir)
	}
	if shared.note != "" {
		fmt.Println("kafkatest: broker used:", shared.note)
	}
	return status
}

// Shared returns the broker of all tests.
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
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		shared.broker, shared.err = Start(ctx, Options{Dir: shared.dir, ShortLived: true})
		shared.note = "Apache Kafka " + Version + " (KRaft, one node), started for the tests"
	})
	if shared.err != nil {
		t.Fatal(shared.err)
	}
	return &TestBroker{Address: shared.broker.Address, b: shared.broker}
}

// SharedRuns has goleak pass over the goroutine that waits for the shared broker.
func SharedRuns() goleak.Option {
	return goleak.IgnoreAnyFunction("github.com/sidestep-dev/sidestep/internal/testing/kafkabroker.(*Broker).start.func1")
}

// skipShort skips a test that needs a broker of its own when tests are to be quick.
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
	ctx, cancel := context.WithTimeout(context.Background(), patience)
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

// Ours reports whether the test started the broker, and so may kill it.
func (b *TestBroker) Ours() bool { return b.b != nil }

// Kill ends it with SIGKILL.
func (b *TestBroker) Kill() { b.b.Kill() }

// Again starts the broker on its stored data.
func (b *TestBroker) Again(t testing.TB) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := b.b.Again(ctx); err != nil {
		t.Fatal(err)
	}
}

// Empty kills it and starts it without anything that it stored.
func (b *TestBroker) Empty(t testing.TB) {
	t.Helper()
	b.Kill()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := b.b.Empty(ctx); err != nil {
		t.Fatal(err)
	}
}

// Restart kills it and starts it again.
func (b *TestBroker) Restart(t testing.TB) {
	t.Helper()
	b.Kill()
	b.Again(t)
}
