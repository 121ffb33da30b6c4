package natsbackend

import (
	"context"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// This file works around a bug in nats-server 2.11. If we delete a record and its ack is lost in an election, the server counts the record
// as unacked forever. An ordered log then stalls, waiting for a redelivery that never comes. The server cannot tell us which record it is.
// So after a timeout we go through the sequence numbers up to the last delivery, and ack each one that is not a stored record of this log.

// maxBlindAcks limits the acks sent by one call of deletedSearch.advance. It acks every sequence number in the gaps between a log's stored
// records. The gaps can be huge, because other logs share the stream.
const maxBlindAcks = 16 << 10

// deletedSearch looks for records that were deleted from the stream while a consumer still awaits their acks, and acks them. It scans
// upwards from the consumer's ack floor.
type deletedSearch struct {
	m     *member
	since time.Time // when the wait for redeliveries began, or the last scan ended
	done  uint64    // the sequence that the scan has reached
}

// advance runs the next part of the search: it acks the sequence numbers that are not stored records of this log. It does nothing for the
// first 1.5*AckWait, because the missing records may still be redelivered normally.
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
