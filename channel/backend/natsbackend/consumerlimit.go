package natsbackend

import (
	"context"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// Since 2.15 a server allows a stream 1,000 consumers, unless the stream or its account has a limit of its own. A
// stream gets its own limit only when it meets that default: the server refuses a limit above the account's.

const (
	// manyConsumers is more than the memory of a server allows.
	manyConsumers = 1_000_000
	// limitLogPause is between two log lines about a limit of consumers.
	limitLogPause = time.Minute
)

// createConsumer makes a consumer of the stream.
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

// allowMoreConsumers gives a stream its own limit, unless it has one. The caller has locked the shard.
func (s *shard) allowMoreConsumers(ctx context.Context, c jetstream.StreamConfig) {
	if c.MaxConsumers <= 0 {
		c.MaxConsumers = manyConsumers
		_, _ = putStream(ctx, s.b.js, c) // if this is refused, so is the consumer, with advice
	}
}
