package natsbackend

import (
	"context"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// The server keeps a stream in files of some MiB. When the last record in the file that it writes
// to is acked, it begins another file and deletes the old one: 0.2 ms of system calls, which a
// stream whose records are settled as fast as they come pays for every one of them. So a stream in
// use holds an anchor: a message that stays for a while, and that nobody fetches. A new anchor
// every second, and every anchorBytes, keeps pace with the file.
//
// An anchor also follows every change to a stream, within a second: no stream may end with a record
// for long. A server may delete the last message of a stream whose files it tidies up, though
// nobody has acked it (see lastmessage.go).
const (
	anchorConsumer = "anchor"
	anchorInterval = time.Second
	anchorBytes    = 128 << 10
	anchorLife     = "5s"
	ttlHeader      = "Nats-TTL"
)

// use is called before each publish to the shard, with the record's size.
func (s *shard) use(size int) {
	n := s.used.Add(int64(size))
	if n > int64(size) && n < anchorBytes {
		return
	}
	select {
	case s.b.unanchored <- s:
	default: // the next publish or tick sees to it
	}
}

// touch is called after each publish, ack and deletion. It writes only if that changes something,
// as many goroutines call it often.
func (s *shard) touch() {
	if !s.touched.Load() {
		s.touched.Store(true)
	}
}

// anchor keeps anchors in the streams that we publish to.
func (b *Backend) anchor() {
	t := time.NewTicker(anchorInterval)
	defer t.Stop()
	for {
		select {
		case s := <-b.unanchored:
			if s.used.Load() >= anchorBytes || time.Since(s.anchored) > anchorInterval {
				s.used.Store(0)
				s.anchor() // records in flight may land after the anchor; touch covers that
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

// anchor publishes an anchor. If that fails, the next activity or reconnect publishes another.
func (s *shard) anchor() {
	if !s.b.catalog.forgets.Load() {
		return // it would stay for ever
	}
	subject := s.b.names.anchorSubject(s.number)
	// With limits retention the anchor needs no consumer, and that consumer tells of an older process: see olderprocesses.go.
	if life := s.b.catalog.life.Load(); s.anchorable.Load() != life && !s.b.config.trims() {
		// Before the request: the notice of a deletion, which clears it, may come before the answer.
		s.anchorable.Store(life)
		// The stream drops messages that no consumer wants.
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
