package natsbackend

import (
	"context"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// This file works around a bug in nats-server 2.11: if an election loses the ack of a deleted record, the record stays pending forever. An
// ordered log would then stall, waiting for its redelivery. We cannot ask which record is pending. So after a timeout, we ack every
// sequence number up to the last delivery at which this log has no stored record.

// maxBlindAcks limits the acks sent in one round of the search for deleted records. The search acks every sequence number between two
// surviving records. There can be many, because other logs share the stream.
const maxBlindAcks = 16 << 10

// deletedSearch looks for records that were deleted from the stream while a consumer still awaits their acks, and acks them. It scans
// upwards from the consumer's ack floor.
type deletedSearch struct {
	m     *member
	since time.Time // when the wait for redeliveries began, or the last scan ended
	done  uint64    // the sequence that the scan has reached
}

// advance continues the search for a short time, acking sequence numbers at which this log has no stored record. It first allows
// 1.5*AckWait for normal redeliveries.
func (d *deletedSearch) advance(ctx context.Context, c *jetstream.ConsumerInfo) {
	m := d.m
	if !m.b.config.trims() || time.Since(d.since) < 3*m.b.config.AckWait/2 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recoverPull) // return soon, because the caller must renew its lease
	defer cancel()
	s := &m.b.shards[m.entry.shard]
	stream, err := s.info(ctx, m.entry.subject)
	if err != nil || stream.Config.Retention != jetstream.LimitsPolicy { // give up: with interest retention, our acks could delete other logs' records
		return
	}
	last, acks := min(c.Delivered.Stream, stream.State.LastSeq), 0
	for d.done = max(d.done, ackFloor(c)); d.done < last; d.done++ {
		stored, err := s.find(ctx, fields{"seq": d.done + 1, "next_by_subj": m.entry.subject})
		if err != nil {
			return
		}
		for ; d.done < last && d.done+1 != stored.sequence; d.done++ {
			if acks++; acks > maxBlindAcks || m.b.nc.Publish(m.ackSubject(d.done+1, 0), ack) != nil {
				return
			}
		}
	}
	d.since, d.done = time.Now(), 0
}
