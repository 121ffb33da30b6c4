package natsstore

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

const (
	// scanBatch is how many messages a scan fetches at a time. scanPause is how long the caller may take to process a batch.
	scanBatch = 1024
	scanPause = 10 * time.Minute
	// scanAlone is how many messages a scan fetches one by one from the stream's leader, after its JetStream consumer has failed to deliver
	// them. The scan then tries a new consumer.
	scanAlone = 256
)

// scan reads the messages of some subjects in order, and calls show for each. It uses a JetStream consumer, which is fast. But a consumer
// may run on a replica that lacks the newest messages. So the scan first asks the stream's leader for the last sequence number, and fetches
// from the leader whatever the consumer does not deliver.
type scan struct {
	s        *store
	subjects string
	sizeOnly bool // fetch only the size of each message, not its data
	show     func(*message) error

	next, last uint64 // stream sequences of the next and the last message to scan
}

// run performs the scan. It stops at the first error that c.show returns.
func (c *scan) run(ctx context.Context) error {
	m, err := c.s.get(ctx, query{Last: c.subjects})
	if err != nil {
		return ignoreNotFound(err)
	}
	for c.next, c.last = 1, m.Sequence; c.next <= c.last; {
		if err := c.fromConsumer(ctx); err != nil {
			return err
		}
		for range scanAlone {
			if c.next > c.last {
				return nil
			}
			if m, err = c.s.get(ctx, query{Next: c.subjects, From: c.next}); err != nil {
				return ignoreNotFound(err)
			}
			if err := c.take(m); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *scan) take(m *message) error {
	if m.Sequence < c.next {
		return nil // skip it: a lagging replica may deliver messages from before the requested start
	}
	c.next = m.Sequence + 1
	return c.show(m)
}

// fromConsumer creates a consumer and reads as many messages as it can. A consumer that stops, fails or skips a message is not an error:
// the caller then fetches the next messages from the stream's leader.
func (c *scan) fromConsumer(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, c.s.timeout)
	defer cancel()
	consumer, err := c.s.stream.CreateConsumer(limited, jetstream.ConsumerConfig{
		FilterSubject: c.subjects, HeadersOnly: c.sizeOnly, DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: c.next,
		AckPolicy: jetstream.AckNonePolicy, MemoryStorage: true, Replicas: 1, InactiveThreshold: scanPause,
	})
	if err != nil {
		return context.Cause(ctx)
	}
	// Ignore a failed delete, because an idle consumer expires by itself.
	defer func() { _ = c.s.stream.DeleteConsumer(context.WithoutCancel(ctx), consumer.CachedInfo().Name) }()
	for seen := uint64(0); c.next <= c.last && ctx.Err() == nil; {
		batch := fetch(consumer)
		if len(batch) == 0 {
			break
		}
		for _, m := range batch {
			about, err := m.Metadata()
			if seen++; err != nil || about.Sequence.Consumer != seen {
				return nil
			}
			size, _ := strconv.ParseInt(m.Headers().Get(nats.MsgSize), 10, 64) // the server sets this header when it omits the data
			if err := c.take(&message{m.Subject(), about.Sequence.Stream, m.Data(), about.Timestamp, size + int64(len(m.Data()))}); err != nil {
				return err
			}
		}
	}
	return context.Cause(ctx)
}

// fetch returns the consumer's next batch. It drains the batch, so that no client goroutine leaks if the scan stops early.
func fetch(consumer jetstream.Consumer) (all []jetstream.Msg) {
	batch, err := consumer.FetchNoWait(scanBatch)
	if err != nil {
		return nil
	}
	for m := range batch.Messages() {
		all = append(all, m)
	}
	return all
}

func ignoreNotFound(err error) error {
	if errors.Is(err, claimcheck.ErrNotFound) {
		return nil
	}
	return err
}
