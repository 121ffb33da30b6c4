package natsbackend

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// If a record is deleted and its ack is lost in an election, nats-server 2.11 counts the record as pending forever. The
// subscriber of an ordered log would then wait for a redelivery that never comes. The server does not say which sequences are
// pending, so after a timeout the subscriber acks every delivered sequence that holds no record of the log.

// maxBlindAcks limits the acks that one call of deletedSearch.advance sends. That method acks every sequence between two records of a log,
// and the gap can be large, because logs share a stream.
const maxBlindAcks = 16 << 10

// deletedSearch finds and acks deleted records that a consumer still counts as pending. It scans from the ack floor upwards.
type deletedSearch struct {
	m     *member
	since time.Time // when the wait for redeliveries began, or the last scan ended
	done  uint64    // the sequence that the scan has reached
}

// advance scans for a short time, and acks the sequences that hold no record of the log. It does nothing for the first 1.5*AckWait.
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
			if acks++; acks > maxBlindAcks || m.b.nc.Publish(fmt.Sprintf("%s%s.%s.1.%d.0.0.0", ackPrefix, m.stream, m.consumer, d.done+1), ack) != nil {
				return
			}
		}
	}
	d.since, d.done = time.Now(), 0
}
