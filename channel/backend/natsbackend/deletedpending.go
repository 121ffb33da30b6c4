package natsbackend

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// If a record is deleted and its ack is lost in an election, nats-server 2.11 counts it as pending for ever. The leader of an
// ordered log would then wait for it. The server does not say which sequences are pending, so a leader that has waited too long
// acks every delivered sequence at which its log has no record.

// maxBlindAcks bounds the acks of one call of advance, as the log's records may lie far apart in their stream.
const maxBlindAcks = 16 << 10

// deletedSearch walks a consumer's sequences from its ack floor to its last delivery.
type deletedSearch struct {
	m     *member
	since time.Time // when the recovery began, or the last walk ended
	done  uint64    // the sequence that the walk has reached
}

// advance walks on for a moment. It does nothing while the missing records may still come back by themselves.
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
