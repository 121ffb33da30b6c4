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
	// scanBatch is how many messages a scan asks for at a time, and scanPause how long its reader may take for them.
	scanBatch = 1024
	scanPause = 10 * time.Minute
	// scanAlone is how many messages a scan asks the leader for, one by one, before it tries another consumer.
	scanAlone = 256
)

// scan shows the messages of some subjects in their order. A consumer brings them fast, but may be on a replica that has
// only the older ones. So the leader says where the scan ends, and gives the messages that the consumer has not.
type scan struct {
	s        *store
	subjects string
	sizeOnly bool // the data is not needed
	show     func(*message) error

	next, last uint64 // sequences of the stream
}

// run ends with the first error of show.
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
		return nil // a replica that lags may begin earlier than it was asked to
	}
	c.next = m.Sequence + 1
	return c.show(m)
}

// fromConsumer shows messages until the consumer has no more, fails or loses one. None of that is an error.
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
	defer func() { _ = c.s.stream.DeleteConsumer(context.WithoutCancel(ctx), consumer.CachedInfo().Name) }() // else the server does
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
			size, _ := strconv.ParseInt(m.Headers().Get(nats.MsgSize), 10, 64) // the server writes it in place of the data
			if err := c.take(&message{m.Subject(), about.Sequence.Stream, m.Data(), about.Timestamp, size + int64(len(m.Data()))}); err != nil {
				return err
			}
		}
	}
	return context.Cause(ctx)
}

// fetch takes a whole batch, so that no goroutine of the client is left if the scan stops.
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
