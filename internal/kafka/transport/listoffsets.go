package transport

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol/listoffsets"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Special timestamps of a ListOffsets request.
const (
	Latest   = -1
	Earliest = -2
)

// offsetLookup is a pending request for a partition's offset at a timestamp.
type offsetLookup struct {
	Partition
	timestamp int64
	offset    int64
	err       error
	done      chan struct{}
}

// Offsets returns each partition's offset at timestamp, which may be Latest or Earliest. All partitions must be of one topic.
func (c *Cluster) Offsets(ctx context.Context, timestamp int64, partitions ...Partition) ([]int64, error) {
	requests := make([]*offsetLookup, len(partitions))
	offsets := make([]int64, len(partitions))
	var topic string
	if len(partitions) > 0 {
		topic = partitions[0].Topic
	}
	err := c.Retry(ctx, topic, func() error {
		for i, p := range partitions {
			requests[i] = &offsetLookup{Partition: p, timestamp: timestamp, done: make(chan struct{})}
		}
		c.offsets.Add(requests...)
		for i, w := range requests {
			select {
			case <-w.done:
			case <-ctx.Done():
				return ContextError(ctx)
			}
			if w.err != nil {
				return w.err
			}
			offsets[i] = w.offset
		}
		return nil
	})
	return offsets, err
}

// askOffsets sends each leader one ListOffsets request for all its partitions. A second lookup of the same partition with a
// different timestamp goes into a later request.
func (c *Cluster) askOffsets(requests []*offsetLookup) {
	unknown := c.lookFor(requests)
	for len(requests) > 0 {
		var later []*offsetLookup
		asked := make(map[Partition]int64)
		leaders := make(map[*Broker][]*offsetLookup)
		for _, w := range requests {
			if t, ok := asked[w.Partition]; ok && t != w.timestamp {
				later = append(later, w)
				continue
			}
			err := unknown[w.Topic]
			var b *Broker
			if err == nil {
				b, err = c.Leader(c.life, w.Partition)
			}
			if err != nil {
				w.err = err
				close(w.done)
				continue
			}
			asked[w.Partition] = w.timestamp
			leaders[b] = append(leaders[b], w)
		}
		for b, w := range leaders {
			b.askOffsets(w)
		}
		requests = later
	}
}

// lookFor fetches, in one batch, the metadata of the requested topics that are not cached. It returns the errors by topic.
func (c *Cluster) lookFor(requests []*offsetLookup) map[string]error {
	looks := make(map[string]*topicLookup)
	for _, w := range requests {
		if looks[w.Topic] == nil && c.KnownLeaders(w.Topic) == nil {
			looks[w.Topic] = &topicLookup{topic: w.Topic, done: make(chan struct{})}
		}
	}
	c.lookups.Add(slices.Collect(maps.Values(looks))...)
	failed := make(map[string]error)
	for topic, l := range looks {
		if <-l.done; l.err != nil {
			failed[topic] = l.err
		}
	}
	return failed
}

func (b *Broker) askOffsets(requests []*offsetLookup) {
	r := &listoffsets.Request{ReplicaID: -1}
	topics := make(map[string]int)
	result := make(map[Partition]*listoffsets.ResponsePartition, len(requests))
	for _, w := range requests {
		if _, ok := result[w.Partition]; ok {
			continue
		}
		result[w.Partition] = nil
		i, ok := topics[w.Topic]
		if !ok {
			i = len(r.Topics)
			topics[w.Topic] = i
			r.Topics = append(r.Topics, listoffsets.RequestTopic{Topic: w.Topic})
		}
		r.Topics[i].Partitions = append(r.Topics[i].Partitions, listoffsets.RequestPartition{
			Partition: w.Index, CurrentLeaderEpoch: -1, Timestamp: w.timestamp,
		})
	}
	answer, err := b.Call(b.c.life, r)
	if err == nil {
		l, _ := answer.(*listoffsets.Response)
		for i := range l.Topics {
			for j := range l.Topics[i].Partitions {
				p := &l.Topics[i].Partitions[j]
				result[Partition{l.Topics[i].Topic, p.Partition}] = p
			}
		}
	} else {
		b.c.brokerLost(b)
	}
	for _, w := range requests {
		p := result[w.Partition]
		switch {
		case err != nil:
			w.err = err
		case p == nil:
			w.err = fmt.Errorf("no offset of partition %d of topic %s: %w", w.Index, w.Topic, backend.ErrUnavailable)
		default:
			if w.offset, w.err = p.Offset, ErrorOf(p.ErrorCode); p.ErrorCode == int16(kafka.UnknownTopicOrPartition) {
				b.c.Forget(w.Topic)
			}
		}
		close(w.done)
	}
}

// AwaitDeletion waits until the former leaders of a deleted topic no longer accept records for it.
func (c *Cluster) AwaitDeletion(ctx context.Context, topic string, leaders []int32) error {
	for i, id := range leaders {
		c.mu.Lock()
		leader := c.brokers[id]
		c.mu.Unlock()
		if leader == nil {
			continue
		}
		backoff := sleep.Backoff{First: time.Millisecond, Max: 100 * time.Millisecond}
		for {
			w := &offsetLookup{Partition: Partition{topic, int32(i)}, timestamp: Latest, done: make(chan struct{})}
			leader.askOffsets([]*offsetLookup{w})
			if errors.Is(w.err, backend.ErrNotFound) || Retriable(w.err) {
				break
			}
			if w.err != nil {
				return w.err
			}
			if !backoff.Wait(ctx) {
				return ContextError(ctx)
			}
		}
	}
	c.Forget(topic)
	return nil
}

// OffsetsByPartition returns the first or the last offset of each partition whose leader answers.
func (c *Cluster) OffsetsByPartition(timestamp int64, all []Partition) map[Partition]int64 {
	requests := make([]*offsetLookup, len(all))
	for i, p := range all {
		requests[i] = &offsetLookup{Partition: p, timestamp: timestamp, done: make(chan struct{})}
	}
	c.offsets.Add(requests...)
	at := make(map[Partition]int64, len(all))
	for _, w := range requests {
		if <-w.done; w.err == nil {
			at[w.Partition] = w.offset
		}
	}
	return at
}
