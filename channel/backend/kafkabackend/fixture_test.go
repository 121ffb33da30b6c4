package kafkabackend

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

// testTimeout is how long a test waits for something that must happen.
const testTimeout = time.Minute

func ctxOf(t testing.TB) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	return ctx
}

// sharedBroker returns the real broker that the tests of this package share.
func sharedBroker(t testing.TB) *kafkabroker.TestBroker {
	t.Helper()
	return kafkabroker.Shared(t)
}

func newPrefix() string { return "t-" + strings.ToLower(rand.Text()[:12]) }

// connectTo opens a Backend that is closed when the test ends.
func connectTo(t testing.TB, c Config) *Backend {
	t.Helper()
	if c.AckWait == 0 {
		c.AckWait = testAckWait
	}
	if c.Prefix == "" {
		c.Prefix = newPrefix()
	}
	b := connect(t, c)
	t.Cleanup(func() { closeBackend(t, b) })
	return b
}

func closeBackend(t testing.TB, b *Backend) {
	t.Helper()
	if err := b.Close(context.Background()); err != nil {
		t.Errorf("close backend: %v", err)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t testing.TB, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: %v, want %v", what, err, want)
	}
}

func makeLog(t testing.TB, b *Backend, ordered bool, groups ...string) string {
	t.Helper()
	log := "test/" + rand.Text()
	_, err := b.EnsureLog(ctxOf(t), backend.Log{Name: log, Ordered: ordered})
	must(t, err)
	for _, g := range groups {
		must(t, b.EnsureGroup(ctxOf(t), log, backend.Group{Name: g}))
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

func subscribe(t testing.TB, b *Backend, log, group string, o backend.Options) backend.Subscription {
	t.Helper()
	s, err := b.Subscribe(ctxOf(t), log, group, o)
	must(t, err)
	t.Cleanup(func() { s.Close() })
	return s
}

func receive(t testing.TB, s backend.Subscription) *backend.Delivery {
	t.Helper()
	d, err := s.Receive(ctxOf(t))
	if err != nil {
		t.Fatalf("Receive: %v", err)
	}
	return d
}

// settledAll returns a check that fails while the group has unacked records.
func settledAll(t testing.TB, b *Backend, log, group string) func() error {
	return unsettled(t, b, log, group, 0)
}

// unsettled returns a check that fails unless the group has exactly want unacked records.
func unsettled(t testing.TB, b *Backend, log, group string, want int) func() error {
	return func() error {
		lag, err := b.Lag(ctxOf(t), log, group)
		if err == nil && lag.Records != int64(want) {
			err = fmt.Errorf("%d records are not settled, want %d", lag.Records, want)
		}
		return err
	}
}

// topicNamed returns the name of a log's topic.
func topicNamed(t testing.TB, b *Backend, log string) string {
	t.Helper()
	e, err := b.catalog.find(ctxOf(t), log)
	must(t, err)
	return e.Topic
}

// client returns a franz-go client, which plays the part of another program.
func client(t testing.TB, address string, o ...kgo.Opt) *kgo.Client {
	t.Helper()
	c, err := kgo.NewClient(append(o, kgo.SeedBrokers(address))...)
	must(t, err)
	t.Cleanup(c.Close)
	return c
}
