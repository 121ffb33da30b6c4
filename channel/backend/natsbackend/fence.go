package natsbackend

import (
	"context"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// A node that wakes from a freeze answers reads from its old state until it learns that it is no longer the leader. It may report
// a log as missing or empty although the log has records by now. A fenced read prevents this: the reader first writes a message,
// which needs a quorum, and accepts only an answer that includes this message.

// stepDownPause is the delay before a possibly stale read is repeated. It lets a former leader notice that it was replaced.
const stepDownPause = time.Second

// needsFence reports whether a "log is empty" result must be double-checked to rule out a stale replica.
func (b *Backend) needsFence(ctx context.Context, log string) bool {
	return b.config.Replicas > 1 && b.catalog.supportsTTL.Load() && backend.MustConfirmEmpty(ctx, log)
}

// isProvenEmpty reports whether a log is certainly empty or missing. To rule out a stale answer, it first writes a message to the
// stream, and accepts only an answer that includes that message.
func (b *Backend) isProvenEmpty(ctx context.Context, log string) bool {
	stream, fence, subject := b.names.catalogStream(), b.names.lease("fence"), b.names.logEntry(log)
	if e, exists := b.catalog.lastSeen(log); exists {
		stream, fence, subject = b.names.shardStream(e.shard), b.names.anchorSubject(e.shard), e.subject
	}
	ctx, cancel := context.WithTimeout(ctx, b.config.RequestTimeout/askTries)
	defer cancel()
	written, err := b.js.Publish(ctx, fence, nil, jetstream.WithMsgTTL(time.Second))
	if err != nil {
		return false
	}
	i, err := b.streamInfo(ahead(ctx), stream, subject)
	return err == nil && i.State.LastSeq >= written.Sequence && i.State.Subjects[subject] == 0
}
