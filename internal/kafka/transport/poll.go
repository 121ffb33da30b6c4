package transport

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol"
	"github.com/segmentio/kafka-go/protocol/fetch"
)

const (
	pollBytes          = 2 << 20
	pollPartitionBytes = 256 << 10
	pollWaitMillis     = 500
)

// Poll waits briefly for committed records at the given offsets of partitions that b leads. It calls reserve with the size of the
// response before allocating it. The caller owns the result.
func (b *Broker) Poll(ctx context.Context, from map[Partition]int64, reserve func(context.Context, int64) error) ([]Fetched, error) {
	targets := make([]fetchTarget, 0, len(from))
	for p, offset := range from {
		targets = append(targets, fetchTarget{p, offset, pollPartitionBytes})
	}
	// Only the first partition with records may exceed the limits, so each partition must be first sometimes.
	rand.Shuffle(len(targets), func(i, j int) { targets[i], targets[j] = targets[j], targets[i] })
	var answer fetchAnswer
	err := b.withLink(ctx, func(ctx context.Context, l *link) error {
		if l.versions[protocol.Fetch] != fetchVersion {
			return fmt.Errorf("want Kafka 2.3 or later: %w", kafka.UnsupportedVersion)
		}
		defer l.begin(ctx)()
		if _, err := l.send(&fetch.Request{
			ReplicaID: -1, MaxWaitTime: pollWaitMillis, MinBytes: 1, MaxBytes: pollBytes, SessionEpoch: -1,
			IsolationLevel: int8(ReadCommitted), Topics: fetchTopics(targets),
		}); err != nil {
			return l.failed(ctx, err)
		}
		n, err := l.awaitAnswer(ctx)
		if err == nil {
			err = reserve(ctx, int64(n))
		}
		if err != nil {
			return err
		}
		raw := make([]byte, answerHeaderBytes+n)
		if _, err := io.ReadFull(l.r, raw); err != nil {
			return l.failed(ctx, err)
		}
		return parseFetch(raw[answerHeaderBytes:], &answer)
	})
	if err != nil {
		return nil, err
	}
	return answer.parts, ErrorOf(answer.code)
}
