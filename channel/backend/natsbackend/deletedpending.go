package natsbackend

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// If a record is deleted and its ack is lost in an election, nats-server 2.11 counts it as pending forever, which blocks the
// leader of an ordered log. The server does not report which sequences are pending. A leader that has waited too long therefore
// acks every delivered sequence that holds no record of its log.

// maxBlindAcks limits the acks sent by one call to advance, because a log's records may be far apart in the stream.
const maxBlindAcks = 16 << 10

// deletedSearch walks a consumer's sequences from its ack floor to its last delivery.
type deletedSearch struct {
	m     *member
	since time.Time // when the recovery began, or the last walk ended
	done  uint64    // the sequence that the walk has reached
}

// advance continues the search for a short time, acking sequences without a record. It waits until a redelivery is overdue.
func (d *deletedSearch) advance(ctx context.Context, c *jetstream.ConsumerInfo) {
	m := d.m
	if !m.b.config.trims() || time.Since(d.since) < 3*m.b.config.AckWait/2 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recoverPull) // The caller has a lease to renew.
	defer cancel()
	s := &m.b.shards[m.entry.shard]
	stream, err := s.info(ctx, m.entry.subject)
	if err != nil || stream.Config.Retention != jetstream.LimitsPolicy { // With interest retention an ack could delete another log's record.
		return
	}
	last, acks := min(c.Delivered.Stream, stream.State.LastSeq), 0
	for d.done = max(d.done, ackFloor(c)); d.done < last; d.done++ {
		stored, err := s.find(ctx, fields{"seq": d.done + 1, "next_by_subj": m.entry.subject})
		if err != nil {
			return
		}
		for ; d.done < last && d.done+1 != stored.sequence; d.done++ {
			if acks++; acks > maxBlindAcks || m.b.nc.Publish(fmt.Sprintf("%s%s.%s.1.%d.0.0.0", ackPrefix, m.stream, m.consumer, d.done+1), ack) != nil {
				return
			}
		}
	}
	d.since, d.done = time.Now(), 0
}
