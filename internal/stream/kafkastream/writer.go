package kafkastream

import (
	"context"
	"errors"
	"fmt"

	"github.com/segmentio/kafka-go"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/internal/stream/internal/mapping"
)

// maxRecordBytes stays below the size of a request at which a broker hangs up without saying why.
const maxRecordBytes = 64 << 20

type writer struct {
	*client
	topic string
}

// OpenWriter implements driver.Driver.
func (Driver) OpenWriter(ctx context.Context, s *stream.Sink, a driver.Access) (driver.Writer, error) {
	c, err := newClient(&s.Endpoint, a, "Write")
	if err != nil {
		return nil, err
	}
	if err := c.refuseOwn(ctx, s.Topic); err != nil {
		c.Close()
		return nil, c.explain(err, s.Topic)
	}
	return &writer{c, s.Topic}, nil
}

func (w *writer) Check(ctx context.Context) error {
	_, err := w.leaders(ctx, w.topic)
	return w.explain(err, w.topic)
}

func (w *writer) Write(ctx context.Context, e *event.Event, idempotencyKey string) error {
	record, null := mapping.Write(e, idempotencyKey)
	if record.Size() > maxRecordBytes {
		return fmt.Errorf("%w: it has %d bytes, and a sink writes at most %d", driver.ErrRejected, record.Size(), maxRecordBytes)
	}
	err := w.cluster.Retry(ctx, w.topic, func() error {
		leaders, err := w.cluster.Leaders(ctx, w.topic)
		if err != nil {
			return err
		}
		index, err := partitionFor(record.Key, leaders)
		if err != nil {
			return err
		}
		return w.cluster.ProduceNullable(ctx, transport.Partition{Topic: w.topic, Index: index}, &record, null)
	})
	switch {
	case errors.Is(err, backend.ErrTooLarge):
		return fmt.Errorf("%w: its %d bytes exceed max.message.bytes of the topic %s", driver.ErrRejected, record.Size(), w.topic)
	case errors.Is(err, kafka.InvalidRecord):
		return fmt.Errorf("%w: the topic %s finds it invalid; a compacted topic needs events with a partitionkey", driver.ErrRejected, w.topic)
	case errors.Is(err, backend.ErrNotFound):
		w.cluster.Forget(w.topic)
	}
	return w.explain(err, w.topic)
}

// partitionFor chooses as Java's producer does: by the key's murmur2 hash, or without a key any partition that has a leader.
func partitionFor(key string, leaders []int32) (int32, error) {
	candidates := make([]int, 0, len(leaders))
	for i, leader := range leaders {
		if key != "" || leader >= 0 {
			candidates = append(candidates, i)
		}
	}
	if len(candidates) == 0 {
		return 0, kafka.LeaderNotAvailable
	}
	var m kafka.Message
	if key != "" {
		m.Key = []byte(key)
	}
	return int32(kafka.Murmur2Balancer{}.Balance(m, candidates...)), nil
}
