package natsbackend

import (
	"context"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// An anchor is a short-lived dummy message that nobody fetches. We publish anchors for two reasons.
//
// The first is speed. The server stores a stream in files of a few MiB. When all records in the current file are acked, it deletes the file
// and starts a new one, which takes 0.2 ms. If records are acked immediately, that happens for every record. An anchor keeps the file from
// becoming empty, so an active stream gets one every second and every anchorBytes.
//
// The second is a server bug that can delete a stream's last message, even if it is unacked (see lastmessage.go). We publish an anchor
// within a second of any change to a stream, so that the bug hits the anchor and not a record.
const (
	anchorConsumer = "anchor"
	anchorInterval = time.Second
	anchorBytes    = 128 << 10
	anchorLife     = "5s"
	ttlHeader      = "Nats-TTL"
)

// use counts the bytes published to the stream. The server is slow if its current file keeps becoming empty, so we keep a dummy message in
// that file. This method requests a new dummy message when publishing resumes, and after every anchorBytes.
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

// touch marks the stream as changed. The next tick then appends a dummy message, because a server bug can lose a stream's last message.
func (s *shard) touch() {
	if !s.touched.Load() { // read first, to avoid contended writes
		s.touched.Store(true)
		s.trim.used.Store(true)
	}
}

// anchor publishes short-lived dummy messages to the active streams until the Backend is closed. They keep the server from constantly
// deleting and recreating its files, and protect records from a server bug (see the top of this file).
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

// anchor appends a short-lived dummy message to the stream. A server bug can delete a stream's last message, and will then hit the dummy
// instead of a record. Errors are ignored: the next activity or reconnect tries again.
func (s *shard) anchor() {
	if !s.b.catalog.supportsTTL.Load() {
		return // without TTL support the anchor would never expire
	}
	subject := s.b.names.anchorSubject(s.number)
	// With interest retention, JetStream drops a message at once if no consumer wants it. So create a consumer for the dummy messages.
	//
	// If we delete acked records ourselves (trims), we do not need this consumer, and must not create it. Other processes would take it as
	// a sign that an older release is running (olderprocesses.go).
	if life := s.b.catalog.life.Load(); s.anchorable.Load() != life && !s.b.config.trims() {
		// Set s.anchorable before creating the consumer. watchDeletions clears it when the consumer is deleted, which may happen right
		// away. If we set it afterwards, we could overwrite that and believe that the consumer still exists.
		s.anchorable.Store(life)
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
