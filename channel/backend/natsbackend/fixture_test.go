package natsbackend

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// testTimeout is how long tests wait for something that must happen.
const testTimeout = 30 * time.Second

func ctxOf(t testing.TB) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	return ctx
}

// startServer starts an embedded server, stopped with the test.
func startServer(t testing.TB, c ServerConfig) *Server {
	t.Helper()
	if c.Dir == "" {
		c.Dir = t.TempDir()
	}
	s, err := StartServer(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stopServer(t, s) })
	return s
}

// connectTo returns a Backend that is closed when the test ends.
func connectTo(t testing.TB, c Config) *Backend {
	t.Helper()
	if c.AckWait == 0 {
		c.AckWait = testAckWait
	}
	b := connect(t, c)
	t.Cleanup(func() { closeBackend(t, b) })
	return b
}

func closeBackend(t testing.TB, b *Backend) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	if err := b.Close(ctx); err != nil {
		t.Errorf("close backend: %v", err)
	}
}

func newLogName() string { return "test/" + rand.Text() }

func makeLog(t testing.TB, b *Backend, ordered bool, groups ...string) string {
	t.Helper()
	log := newLogName()
	ensure := func() error {
		_, err := b.EnsureLog(ctxOf(t), backend.Log{Name: log, Ordered: ordered})
		for i := 0; err == nil && i < len(groups); i++ {
			err = b.EnsureGroup(ctxOf(t), log, backend.Group{Name: groups[i]})
		}
		return err
	}
	if b.config.Replicas > 1 { // a new cluster cannot create streams until all nodes have reported to its leader
		await.Through(t, backend.ErrUnavailable, "the log", ensure)
	} else if err := ensure(); err != nil {
		t.Fatal(err)
	}
	return log
}

func publish(t testing.TB, b *Backend, log string, data ...string) {
	t.Helper()
	for _, d := range data {
		if err := b.Publish(ctxOf(t), log, &backend.Record{Data: []byte(d)}); err != nil {
			t.Fatalf("Publish(%.20q): %v", d, err)
		}
	}
}

// numbered returns n strings: prefix0, prefix1, and so on.
func numbered(prefix string, n int) []string {
	s := make([]string, n)
	for i := range s {
		s[i] = fmt.Sprint(prefix, i)
	}
	return s
}

func subscribe(t testing.TB, b *Backend, log, group string, o backend.Options) *member {
	t.Helper()
	var s backend.Subscription
	try := func() (err error) {
		s, err = b.Subscribe(ctxOf(t), log, group, o)
		return err
	}
	if b.config.Replicas > 1 { // a node refuses requests during an election
		await.Through(t, backend.ErrUnavailable, "the subscription", try)
	} else if err := try(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s.(*member)
}

func receive(t testing.TB, s backend.Subscription) *backend.Delivery {
	t.Helper()
	d, err := s.Receive(ctxOf(t))
	if err != nil {
		t.Fatalf("Receive: %v", err)
	}
	return d
}

func ackAll(t testing.TB, s backend.Subscription, ds ...*backend.Delivery) {
	t.Helper()
	for _, d := range ds {
		if err := s.Ack(d); err != nil {
			t.Fatalf("Ack: %v", err)
		}
	}
}

// settled returns a check that the group has no unacked records.
func settled(t testing.TB, b *Backend, log, group string) func() error {
	return left(t, b, log, group, 0)
}

// left returns a check that the group has the given number of unacked records. Poll the check, because the server's count lags
// slightly behind a publish.
func left(t testing.TB, b *Backend, log, group string, want int64) func() error {
	return func() error {
		lag, err := b.Lag(ctxOf(t), log, group)
		if err == nil && lag.Records != want {
			err = fmt.Errorf("%d records are not settled, want %d", lag.Records, want)
		}
		return err
	}
}

func wantError(t testing.TB, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: %v, want %v", what, err, want)
	}
}
