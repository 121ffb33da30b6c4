package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// A server bug can lose the last message of a stream. The server compacts its files every two minutes (sync_interval). When it
// removes a file that holds only tombstones, it also writes a tombstone for the stream's last message, even if that message is
// unacked. The message disappears if the server is then killed and rereads its files. This affects nats-server 2.11.11, and
// 2.12.1 up to at least 2.15; see hack/nats-last-message.
//
// We therefore publish an anchor (a dummy message) after each burst of records, so that only the anchor can be lost. If a process
// dies before publishing the anchor, the next process to connect publishes it.

// abandoned is how long a record may remain a stream's last message before we assume that its publisher died. A live publisher would have
// appended a dummy message by then, because a server bug can lose the last message.
const abandoned = 10 * time.Second

// secureLastMessages appends a dummy message (anchor) to each non-empty stream, because a server bug can lose the last message.
func (b *Backend) secureLastMessages() {
	for i := range b.names.streams {
		if err := b.shards[i].secureLastMessage(b.ctx); err != nil {
			if b.ctx.Err() == nil {
				b.config.Logger.Warn("could not see to the end of a stream: if its server is killed, it may lose the stream's last record",
					"stream", b.names.shardStream(i), "error", err)
			}
			return
		}
	}
}

func (s *shard) secureLastMessage(ctx context.Context) error {
	c := &s.b.config
	stream, err := ask(ctx, s.b.catalog.requests, c.RequestTimeout, func(ctx context.Context) (jetstream.Stream, error) {
		return s.b.js.Stream(ctx, s.b.names.shardStream(s.number))
	})
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	if s.outdated(stream) {
		if err := s.add(ctx, s.b.names.anchorSubject(s.number)); err != nil { // re-add a subject, only to trigger an update of the stream's settings
			return err
		}
	}
	state := stream.CachedInfo().State
	if state.Msgs == 0 {
		return nil
	}
	s.touch()
	// A server bug can lose the last message on disk, so we publish a copy. That is unnecessary for an embedded server, whose files we
	// repair at startup, and for a server without TTL support, which predates the bug. A recent message needs no copy either: its publisher
	// is about to append a dummy message.
	if c.Server != nil || c.Memory || !s.b.catalog.supportsTTL.Load() || time.Since(state.LastTime) < abandoned {
		return nil
	}
	return s.copyLastMessage(ctx, stream, state.LastSeq)
}

// copyLastMessage publishes the stream's last message again, unless it is only a dummy message. A server bug may have marked the original
// as deleted on disk. Without the copy, a server crash would then lose the record.
func (s *shard) copyLastMessage(ctx context.Context, stream jetstream.Stream, sequence uint64) error {
	ctx, cancel := context.WithTimeout(ctx, s.b.config.RequestTimeout)
	defer cancel()
	m, err := stream.GetMsg(ctx, sequence)
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	if !strings.HasPrefix(m.Subject, s.b.names.logSubject("")) {
		return nil
	}
	// A stream with limits retention also keeps acked records. Do not copy a record that all groups have acked.
	if i := stream.CachedInfo(); i.Config.Retention == jetstream.LimitsPolicy {
		consumers, err := s.listConsumers(ctx, i.State.Consumers)
		if err != nil || lowestFloor(readersOf(m.Subject, consumers), sequence) == sequence {
			return err
		}
	}
	maps.DeleteFunc(m.Header, func(name string, _ []string) bool { return isBrokerHeader(name) })
	// Several processes may copy this record at once. They all use the same message ID, so the server stores only one copy.
	id := jetstream.WithMsgID(fmt.Sprintf("copy of %d", sequence))
	_, err = s.b.js.PublishMsg(ctx, &nats.Msg{Subject: m.Subject, Header: m.Header, Data: m.Data}, id)
	if errors.Is(err, jetstream.ErrNoStreamResponse) {
		return nil // the log is sealed and being drained, so it cannot take the copy
	}
	if err == nil {
		s.b.config.Logger.Info("copied a stream's last record, which its server may lose: its groups may get it twice",
			"stream", s.b.names.shardStream(s.number), "sequence", sequence)
	}
	return err
}
