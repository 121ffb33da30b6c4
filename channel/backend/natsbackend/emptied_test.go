package natsbackend

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

// publishOrRecreate retries a publish until it succeeds, recreating the log if it was lost.
func publishOrRecreate(t *testing.T, b *Backend, log string) (lost bool) {
	t.Helper()
	await.For(t, "publish", func() error {
		err := b.Publish(ctxOf(t), log, &backend.Record{Data: []byte("x")})
		if errors.Is(err, backend.ErrLost) {
			lost = true
			_, err = b.EnsureLog(ctxOf(t), backend.Log{Name: log, Groups: &backend.Groups{{Name: "g"}}})
			err = errors.Join(err, errors.New("not yet"))
		}
		return err
	})
	return lost
}

// An outage or a leader election must not be mistaken for data loss. A real loss must be reported only once.
func TestOnlyAnEmptyServerIsTakenForOne(t *testing.T) {
	t.Parallel()
	type broker interface{ Restart(t testing.TB) }
	type server struct {
		broker
		Config
	}
	one := brokertest.Start(t)
	all := map[string]server{"one server": {one, Config{URL: "nats://" + one.Address}}}
	if !testing.Short() {
		three := brokertest.StartCluster(t)
		all["a cluster"] = server{three, replicated(three.Addresses())}
	}
	for name, tt := range all {
		t.Run(name, func(t *testing.T) {
			var said testlog.Buffer
			tt.Logger = said.Logger()
			b := connectTo(t, tt.Config)
			logs := []string{makeLog(t, b, false, "g"), makeLog(t, b, true, "g")}
			times := func() int { return strings.Count(said.String(), "has come back without what it had stored") }
			tt.Restart(t)
			for _, log := range logs {
				if publishOrRecreate(t, b, log) {
					t.Errorf("log %s was taken for lost", log)
				}
			}
			if times() != 0 {
				t.Errorf("a server that has all was taken for an empty one: %s", said.String())
			}
			if tt.broker != broker(one) {
				return
			}
			one.Empty(t)
			for _, log := range logs {
				publishOrRecreate(t, b, log)
			}
			if times() != 1 {
				t.Errorf("the loss was said %d times: %s", times(), said.String())
			}
		})
	}
}

// connectIdle returns a Backend without its goroutines, so that a test may replace its fields.
func connectIdle(t *testing.T, c Config) *Backend {
	t.Helper()
	b, err := newBackend(ctxOf(t), c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closeBackend(t, b) })
	return b
}

// beforeConsumer wraps JetStream to run a hook before the first consumer lookup.
type beforeConsumer struct {
	jetstream.JetStream
	run func()
}

func (j beforeConsumer) Consumer(ctx context.Context, stream, name string) (jetstream.Consumer, error) {
	j.run()
	return j.JetStream.Consumer(ctx, stream, name)
}

func TestAServerEmptiedDuringSubscribeHasLostTheLog(t *testing.T) {
	t.Parallel()
	server := brokertest.Start(t)
	b := connectIdle(t, Config{URL: "nats://" + server.Address, RequestTimeout: testTimeout})
	log := makeLog(t, b, false, "g")
	b.js = beforeConsumer{b.js, sync.OnceFunc(func() {
		server.Empty(t)
		await.For(t, "connect again", func() error { return b.catalog.renew(ctxOf(t)) })
	})}
	_, err := b.Subscribe(ctxOf(t), log, "g", backend.Options{})
	wantError(t, "subscribe", err, backend.ErrLost)
}

// afterRead wraps the catalog's stream to call a hook after a read, before the result is returned.
type afterRead struct {
	jetstream.Stream
	run func(ctx context.Context)
}

func (s afterRead) GetLastMsgForSubject(ctx context.Context, subject string) (*jetstream.RawStreamMsg, error) {
	defer s.run(ctx)
	return s.Stream.GetLastMsgForSubject(ctx, subject)
}

func TestALostLogThatIsBeingMadeAnewIsNotTakenForDeleted(t *testing.T) {
	t.Parallel()
	b := connectIdle(t, Config{Server: startServer(t, ServerConfig{})})
	log := newLogName()
	b.catalog.lose(log)
	type subscribing struct{}
	b.catalog.stream = afterRead{b.catalog.stream, func(ctx context.Context) {
		if ctx.Value(subscribing{}) == nil {
			return
		}
		if _, err := b.EnsureLog(ctxOf(t), backend.Log{Name: log, Groups: &backend.Groups{{Name: "g"}}}); err != nil {
			t.Error(err)
		}
	}}
	_, err := b.Subscribe(context.WithValue(ctxOf(t), subscribing{}, true), log, "g", backend.Options{})
	wantError(t, "subscribe", err, backend.ErrLost)
}

// A Write to a hung server must time out, because the client library blocks all publishers until it returns.
func TestAServerThatTakesNothingHoldsUpNobodyForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		defer theirs.Close()
		w := &wire{Conn: ours, stuckAfter: stuckAfter}
		message := []byte("PUB a " + "300000\r\n" + strings.Repeat("x", 300000) + "\r\n")
		go func() { // simulate a server that reads slowly
			for read, b := 0, make([]byte, wirePiece); read < len(message); {
				n, _ := theirs.Read(b)
				read += n
				time.Sleep(stuckAfter - time.Second)
			}
		}()
		if n, err := w.Write(message); n != len(message) || err != nil {
			t.Errorf("to a slow server: %d of %d bytes, %v", n, len(message), err)
		}
		time.Sleep(time.Minute)
		start := time.Now()
		if _, err := w.Write(message); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(start) != stuckAfter {
			t.Errorf("to one that hangs: %v after %v", err, time.Since(start))
		}
	})
}

// While disconnected, a publish must fail at once. In the client library it could block for RequestTimeout during a reconnect.
func TestNobodyWaitsForAConnectionThatIsBeingMade(t *testing.T) {
	p := &publisher{waiting: make(map[uint64]*pending)} // a publisher that has no connection
	p.fail(backend.ErrUnavailable, false)
	wantError(t, "publish", p.publish(t.Context(), entry{}, &backend.Record{}), backend.ErrUnavailable)
	p.connected()
	if _, err := p.enter(new(pending)); err != nil {
		t.Errorf("with a connection: %v", err)
	}
}
