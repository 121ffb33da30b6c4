package natsbackend

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// slowAnswers is a JetStream client that calls between() after the server has created a consumer, before the create call returns.
type slowAnswers struct {
	jetstream.JetStream
	between func(stream, consumer string)
}

func (s slowAnswers) CreateConsumer(ctx context.Context, stream string, c jetstream.ConsumerConfig) (jetstream.Consumer, error) {
	made, err := s.JetStream.CreateConsumer(ctx, stream, c)
	if err == nil {
		s.between(stream, c.Durable)
	}
	return made, err
}

// deletedAtOnce returns a Backend, without background goroutines, whose first consumer is deleted as soon as it is created.
// Before the create call returns, the Backend is notified of the deletion and the callback then() runs.
func deletedAtOnce(t *testing.T, c Config, then func()) *Backend {
	t.Helper()
	b, err := newBackend(ctxOf(t), c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closeBackend(t, b) })
	var once sync.Once
	b.js = slowAnswers{b.js, func(stream, consumer string) {
		once.Do(func() {
			if err := b.js.DeleteConsumer(ctxOf(t), stream, consumer); err != nil {
				t.Fatal(err)
			}
			// Create and delete a dummy consumer. Notifications arrive in order, so once the Backend has seen this deletion, it
			// has also seen that of the real consumer.
			_, err := b.js.CreateOrUpdateConsumer(ctxOf(t), stream, jetstream.ConsumerConfig{Durable: "marker"})
			b.sawConsumer(&entry{}, "marker", "", b.consumers.strangers.Load())
			if err = errors.Join(err, b.js.DeleteConsumer(ctxOf(t), stream, "marker")); err != nil {
				t.Fatal(err)
			}
			await.For(t, "the notices", func() error {
				if !b.consumers.anyDoubt.Load() {
					return errors.New("they have not come")
				}
				return nil
			})
			b.consumers.forget("marker")
			then()
		})
	}}
	return b
}

func TestANoticeOfDeletionThatOvertakesTheAnswerCounts(t *testing.T) {
	t.Parallel()
	c := Config{URL: "nats://" + brokertest.Start(t).Address}
	maker := connectTo(t, c)
	log := makeLog(t, maker, false)

	b := deletedAtOnce(t, c, func() {})
	s := &b.shards[b.names.shardOf(log)]
	s.anchor()
	s.anchor()
	if _, err := b.consumerInfo(ctxOf(t), s.number, anchorConsumer); err != nil {
		t.Errorf("the anchor's consumer: %v", err)
	}

	ctx, cancel := context.WithCancel(ctxOf(t))
	b = deletedAtOnce(t, c, cancel) // cancel, so that EnsureGroup does not retry
	_ = b.EnsureGroup(ctx, log, backend.Group{Name: "g"})
	wantError(t, "Publish", b.Publish(ctxOf(t), log, &backend.Record{Data: []byte("refused")}), backend.ErrLost)
}
