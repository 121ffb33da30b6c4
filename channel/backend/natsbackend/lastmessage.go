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

// A stream that ends with a record can lose it. A server tidies up its files every two minutes
// (sync_interval). When it removes a file that held nothing but marks of deleted messages, it marks
// the stream's last message as deleted, too, although that is in another file and waits to be
// acked. It is gone when the server is killed and reads its files anew (nats-server 2.11.11, 2.12.1
// and later, up to 2.15 at least; hack/nats-last-message has the details).
//
// Therefore an anchor follows each burst, so that only the anchor can be lost. If a process died
// before it left the anchor, the next process to connect leaves it.

// abandoned is the age of its last message at which a stream counts as unattended.
const abandoned = 10 * time.Second

// secureLastMessages puts an anchor behind the last record of each stream.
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
		if err := s.add(ctx, s.b.names.anchorSubject(s.number)); err != nil { // which sees to that
			return err
		}
	}
	state := stream.CachedInfo().State
	if state.Msgs == 0 {
		return nil
	}
	s.touch()
	// The files of an embedded server are looked through before it starts. Servers that do
	// not forget have no anchors, and do not lose a record either.
	if c.Server != nil || c.Memory || !s.b.catalog.forgets.Load() || time.Since(state.LastTime) < abandoned {
		return nil
	}
	return s.copyLastMessage(ctx, stream, state.LastSeq)
}

// copyLastMessage publishes the last message once more if it is a record: it may be marked
// as deleted already.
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
	if i := stream.CachedInfo(); i.Config.Retention == jetstream.LimitsPolicy { // it may be settled, and not purged yet
		consumers, err := s.allConsumers(ctx, i.State.Consumers)
		if err != nil || lowestFloor(readersOf(m.Subject, consumers), sequence) == sequence {
			return err
		}
	}
	maps.DeleteFunc(m.Header, func(name string, _ []string) bool { return brokers(name) })
	// Processes that connect at the same time make only one copy.
	id := jetstream.WithMsgID(fmt.Sprintf("copy of %d", sequence))
	_, err = s.b.js.PublishMsg(ctx, &nats.Msg{Subject: m.Subject, Header: m.Header, Data: m.Data}, id)
	if errors.Is(err, jetstream.ErrNoStreamResponse) {
		return nil // the log is sealed, and is being emptied
	}
	if err == nil {
		s.b.config.Logger.Info("copied a stream's last record, which its server may lose: its groups may get it twice",
			"stream", s.b.names.shardStream(s.number), "sequence", sequence)
	}
	return err
}
