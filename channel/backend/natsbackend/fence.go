package natsbackend

import (
	"context"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// A NATS node that was frozen may still believe that it is the leader, and answer reads from outdated state. It may then report a log as
// missing or empty although the log has records. To rule that out, we first write a message, which needs a quorum. We then trust only an
// answer that includes this message. This is called a fenced read.

// stepDownPause is the delay before a possibly stale read is repeated. It lets a former leader notice that it was replaced.
const stepDownPause = time.Second

// needsFence reports whether to double-check an answer that the log is empty, because an outdated NATS node may have given it.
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
