package natsbackend

import (
	"context"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// The server stores a stream in files of a few MiB. When the last record in the current file is acked, the server deletes the
// file and starts a new one, which takes 0.2 ms. A stream whose records are acked immediately would pay that for every record. To
// keep the file from emptying, we publish anchors: short-lived messages that no one fetches. An active stream gets a new anchor
// every second and every anchorBytes, so that the current file contains one.
//
// An anchor is also published within a second of any change to a stream, so that a record is never the last message for long.
// When the server compacts its files, it may delete a stream's last message even if it is unacked (see lastmessage.go).
const (
	anchorConsumer = "anchor"
	anchorInterval = time.Second
	anchorBytes    = 128 << 10
	anchorLife     = "5s"
	ttlHeader      = "Nats-TTL"
)

// use counts the bytes published to the stream, and requests a dummy message when one is due. Without dummy messages, the server would
// delete and recreate its current file whenever all records in it are acked, which is slow.
func (s *shard) use(size int) {
	n := s.used.Add(int64(size))
	if n > int64(size) && n < anchorBytes {
		return
	}
	select {
	case s.b.unanchored <- s:
	default: // the queue is full; drop the request, because the next publish or tick repeats it
	}
}

// touch marks the stream as changed, so that it gets a dummy message on the next tick. Reading the flag first avoids contended writes.
func (s *shard) touch() {
	if !s.touched.Load() {
		s.touched.Store(true)
	}
}

// anchor keeps publishing short-lived dummy messages (anchors) to the active streams, until the Backend is closed.
func (b *Backend) anchor() {
	t := time.NewTicker(anchorInterval)
	defer t.Stop()
	for {
		select {
		case s := <-b.unanchored:
			if s.used.Load() >= anchorBytes || time.Since(s.anchored) > anchorInterval {
				s.used.Store(0)
				s.anchor() // records still in flight may be stored after this anchor; the next tick then adds another
			}
		case <-t.C:
			for i := range b.shards {
				used, touched := b.shards[i].used.Swap(0) > 0, b.shards[i].touched.Swap(false)
				if used || touched {
					b.shards[i].anchor()
				}
			}
		case <-b.ctx.Done():
			return
		}
	}
}

// anchor publishes a short-lived dummy message, to guard against a server bug that can delete a stream's last message. Errors are ignored:
// the next activity or reconnect tries again.
func (s *shard) anchor() {
	if !s.b.catalog.supportsTTL.Load() {
		return // without TTL support the anchor would never expire
	}
	subject := s.b.names.anchorSubject(s.number)
	// Create a consumer for the dummy messages, once. Skip this if we remove acked records ourselves. The consumer is then unnecessary, and
	// other processes would conclude from it that an older release is running (olderprocesses.go).
	if life := s.b.catalog.life.Load(); s.anchorable.Load() != life && !s.b.config.trims() {
		// Mark the consumer as existing before we create it. If someone deletes it right away, watchDeletions clears the mark. Setting the
		// mark afterwards could undo that.
		s.anchorable.Store(life)
		// With interest retention, JetStream would drop the dummy message at once if no consumer matched its subject.
		ctx, cancel := context.WithTimeout(s.b.ctx, s.b.config.RequestTimeout)
		defer cancel()
		err := s.createConsumer(ctx, jetstream.ConsumerConfig{
			Durable:       anchorConsumer,
			Description:   "keeps the anchor; nobody fetches from it",
			FilterSubject: subject,
			AckPolicy:     jetstream.AckExplicitPolicy,
		})
		if err != nil {
			s.anchorable.Store(0)
			return
		}
	}
	_ = s.b.nc.PublishMsg(&nats.Msg{Subject: subject, Header: nats.Header{ttlHeader: {anchorLife}}})
	s.anchored = time.Now()
}
