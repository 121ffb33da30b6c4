package natsbackend

import (
	"context"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// NATS 2.15 and later default to at most 1,000 consumers per stream. We raise a stream's limit only when it is reached. Raising it up
// front could fail, because it must not exceed the account's limit.

const (
	// manyConsumers is effectively unlimited: a server runs out of memory first.
	manyConsumers = 1_000_000
	// limitLogPause is the minimum interval between log messages about the consumer limit.
	limitLogPause = time.Minute
)

// createConsumer creates a consumer on the shard's stream, raising the stream's consumer limit if necessary.
func (s *shard) createConsumer(ctx context.Context, c jetstream.ConsumerConfig) error {
	err := s.requestConsumer(ctx, c)
	if !hasCode(err, codeMaxConsumers) {
		return err
	}
	if err := s.change(ctx, &change{moreConsumers: true, done: make(chan error, 1)}); err != nil {
		return err
	}
	if err = s.requestConsumer(ctx, c); !hasCode(err, codeMaxConsumers) {
		return err
	}
	if last, now := s.limitLogged.Load(), time.Now(); (last == nil || now.Sub(*last) > limitLogPause) && s.limitLogged.CompareAndSwap(last, &now) {
		s.b.config.Logger.Error("the NATS server allows no more consumers", "stream", s.b.names.shardStream(s.number), "advice", advice[codeMaxConsumers])
	}
	return err
}

// allowMoreConsumers raises the stream's consumer limit, unless one is already set. The caller must have locked the shard.
func (s *shard) allowMoreConsumers(ctx context.Context, c jetstream.StreamConfig) {
	if c.MaxConsumers <= 0 {
		c.MaxConsumers = manyConsumers
		_, _ = putStream(ctx, s.b.js, c) // on failure, createConsumer fails again and logs advice
	}
}
