package kafkastream

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/internal/stream/internal/access"
)

const (
	// leaderPause is how long a partition waits before it looks for its leader again.
	leaderPause = 250 * time.Millisecond
	// maxInterleavedBytes limits the decompressed batches that wait while other partitions have their turn.
	maxInterleavedBytes = 4 << 20
)

// fetches is the state of Read. A broker is asked again only once its last response is used up, which bounds the memory.
type fetches struct {
	active  map[*transport.Broker]*response
	arrived chan *response
	cursors []*cursor // take turns, so that the flow gets the keys of all partitions
}

// response is a fetch from one broker. The fetching goroutine owns it until it has arrived.
type response struct {
	broker     *transport.Broker
	partitions map[transport.Partition]*partition
	fetched    []transport.Fetched
	err        error
	memory     access.Memory
	cursors    int // that still read it
}

func (f *fetches) release() {
	for _, c := range f.cursors {
		c.inflated.Release()
	}
	for _, response := range f.active {
		response.memory.Release()
	}
	*f = fetches{}
}

func (f *fetches) finishIfUsedUp(response *response) {
	if response.cursors > 0 {
		return
	}
	for _, p := range response.partitions {
		p.busy = false
	}
	response.memory.Release()
	delete(f.active, response.broker)
}

func (r *reader) Read(ctx context.Context) (driver.Batch, error) {
	for ctx.Err() == nil {
		if err := r.startFetches(ctx); err != nil {
			return driver.Batch{}, err
		}
		if response := r.fetches.await(ctx); response != nil {
			if err := r.accept(ctx, response); err != nil {
				return driver.Batch{}, err
			}
		}
		for len(r.fetches.cursors) > 0 {
			if batch, advanced, err := r.takeTurn(ctx); advanced || err != nil {
				return batch, err
			}
		}
	}
	return driver.Batch{}, context.Cause(ctx)
}

// await returns a response that has arrived, or nil. It waits only if there is nothing to decode.
func (f *fetches) await(ctx context.Context) (arrived *response) {
	if len(f.cursors) > 0 {
		select {
		case arrived = <-f.arrived:
		default:
		}
		return arrived
	}
	select {
	case arrived = <-f.arrived:
	case <-time.After(leaderPause):
	case <-ctx.Done():
	}
	return arrived
}

func (r *reader) startFetches(ctx context.Context) error {
	r.mu.Lock()
	r.reading = true
	partitions := slices.Collect(maps.Values(r.partitions))
	r.mu.Unlock()
	byLeader := make(map[*transport.Broker][]*partition)
	for _, p := range partitions {
		if p.busy || p.stopped || time.Now().Before(p.retryAt) {
			continue
		}
		switch leader, err := r.cluster.Leader(ctx, p.Partition); {
		case transport.Retriable(err):
			p.retryAt = time.Now().Add(leaderPause)
		case err != nil:
			return r.explain(err, p.Topic)
		case r.fetches.active[leader] == nil:
			byLeader[leader] = append(byLeader[leader], p)
		}
	}
	for leader, partitions := range byLeader {
		r.startFetch(leader, partitions)
	}
	return nil
}

func (r *reader) startFetch(leader *transport.Broker, partitions []*partition) {
	response := &response{broker: leader, partitions: make(map[transport.Partition]*partition, len(partitions))}
	from := make(map[transport.Partition]int64, len(partitions))
	for _, p := range partitions {
		p.busy, response.partitions[p.Partition], from[p.Partition] = true, p, p.next
	}
	r.fetches.active[leader] = response
	r.goroutines.Go(func() {
		response.fetched, response.err = leader.Poll(r.life, from, func(ctx context.Context, bytes int64) error {
			return response.memory.Grow(ctx, r.access, bytes)
		})
		select {
		case r.fetches.arrived <- response:
		case <-r.life.Done():
		}
	})
}

// accept makes a cursor for each partition of a response that has news.
func (r *reader) accept(ctx context.Context, response *response) error {
	defer r.fetches.finishIfUsedUp(response)
	for i := range response.fetched {
		f := &response.fetched[i]
		p := response.partitions[f.Partition]
		if p == nil || f.Code == 0 && len(f.Records) == 0 {
			continue
		}
		c := &cursor{partition: p, response: response, batches: f.Batches(), next: p.next}
		err := transport.ErrorOf(f.Code)
		if errors.Is(err, kafka.OffsetOutOfRange) {
			c.next, err = r.startAfterExpired(ctx, p)
		}
		switch {
		case transport.Retriable(err) || errors.Is(err, kafka.OffsetNotAvailable):
			r.cluster.Forget(p.Topic)
			p.retryAt = time.Now().Add(leaderPause)
		case errors.Is(err, kafka.InvalidMessage):
			r.stopPartition(p, kafka.InvalidMessage)
		case err != nil:
			return r.explain(err, p.Topic)
		default:
			response.cursors++
			r.fetches.cursors = append(r.fetches.cursors, c)
		}
	}
	return r.explain(response.err, strings.Join(r.source.Topics, ", "))
}

func (r *reader) startAfterExpired(ctx context.Context, p *partition) (int64, error) {
	starts, err := r.cluster.Offsets(ctx, transport.Earliest, p.Partition)
	if err != nil {
		return 0, err
	}
	if starts[0] <= p.next {
		return 0, r.replaced(p.topic)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expired += starts[0] - p.next
	return starts[0], nil
}

// takeTurn reads from the first cursor, and reports whether its partition has advanced.
func (r *reader) takeTurn(ctx context.Context) (_ driver.Batch, advanced bool, _ error) {
	f := &r.fetches
	c, p := f.cursors[0], f.cursors[0].partition
	records, more, err := c.read(ctx, r.access)
	if err != nil {
		return driver.Batch{}, false, err
	}
	advanced, p.next = c.next > p.next, c.next
	if c.batches.Err != nil {
		r.stopPartition(p, c.batches.Err)
	}
	var inflated int64
	for _, c := range f.cursors {
		inflated += c.inflated.Bytes
	}
	if !more {
		f.cursors = slices.Delete(f.cursors, 0, 1)
		c.inflated.Release()
		c.response.cursors--
		f.finishIfUsedUp(c.response)
	} else if inflated <= maxInterleavedBytes {
		f.cursors = append(slices.Delete(f.cursors, 0, 1), c)
	}
	return driver.Batch{Partition: driver.Partition{Topic: p.Topic, Number: p.Index}, Records: records, Next: p.next}, advanced, nil
}

func (r *reader) stopPartition(p *partition, cause error) {
	p.stopped = true
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stopped = stream.Problemf(stream.Undecodable, "partition %d of the topic %s is stopped at offset %d (%s): "+
		"to skip the batch, pause the source and move the offset of the group %s past it",
		p.Index, p.Topic, p.next, strings.ReplaceAll(cause.Error(), "\n", ": "), r.group.name)
}
