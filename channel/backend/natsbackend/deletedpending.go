package natsbackend

import (
	"context"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// This file works around a bug in nats-server 2.11. Suppose we delete a record, and our ack for it is lost during an election. The server
// then counts the record as unacked forever, but cannot redeliver it. An ordered log stalls, waiting for that redelivery.
//
// A second ack would fix this, but the server does not tell us the record's sequence number. So after a timeout we ack every candidate:
// each sequence number up to the last delivery at which this log has no stored record.

// maxBlindAcks limits the acks sent by one call of deletedSearch.advance. That search does not know which deleted record needs an ack, so
// it acks every sequence number between the log's stored records. There can be very many, because other logs share the stream.
const maxBlindAcks = 16 << 10

// deletedSearch looks for records that were deleted from the stream while a consumer still awaits their acks, and acks them. It scans
// upwards from the consumer's ack floor.
type deletedSearch struct {
	m     *member
	since time.Time // when the wait for redeliveries began, or the last scan ended
	done  uint64    // the sequence that the scan has reached
}

// advance acks the next batch of sequence numbers that could belong to a deleted record: those at which the log has no stored record. It
// does nothing for the first 1.5*AckWait, because the record that we are waiting for may still exist and be redelivered.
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
