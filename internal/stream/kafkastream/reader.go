package kafkastream

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
)

const (
	// noTopicID stands for the ID on brokers that have none.
	noTopicID = "00000000000000000000000000000000"
	// truncatedID is committed with an offset beyond a partition's end, so that the source stays stopped when the partition grows.
	truncatedID = "truncated"
)

// reader keeps a source's positions. Its Read method is in fetch.go.
type reader struct {
	*client
	source  *stream.Source
	access  driver.Access
	group   group
	topics  []*topic
	fetches fetches

	mu         sync.Mutex
	partitions map[transport.Partition]*partition
	reading    bool // Read has been called
	expired    int64
	stopped    error
}

type topic struct {
	// These fields do not change after the opening.
	name, id, eventSource string
	// Only Commit and Check use these fields.
	committed map[int32]int64
	outdated  error // why a commit would overwrite offsets that are no longer this reader's
}

// partition belongs to Read from its first call on.
type partition struct {
	transport.Partition
	topic   *topic
	next    int64
	busy    bool // it is being fetched or decoded
	stopped bool
	retryAt time.Time
}

// OpenReader implements driver.Driver.
func (Driver) OpenReader(ctx context.Context, s *stream.Source, a driver.Access) (driver.Reader, error) {
	c, err := newClient(&s.Endpoint, a, "Read")
	if err != nil {
		return nil, err
	}
	r := &reader{
		client: c, source: s, access: a, group: group{c.cluster, s.Group(), s.Namespace + "/" + s.Name},
		partitions: make(map[transport.Partition]*partition),
		fetches:    fetches{active: make(map[*transport.Broker]*response), arrived: make(chan *response)},
	}
	var failed error
	for _, name := range s.Topics {
		t := &topic{name: name, eventSource: fmt.Sprintf("/apis/v1/namespaces/%s/kafkasources/%s#%s", s.Namespace, s.Name, name)}
		r.topics = append(r.topics, t)
		if err = c.refuseOwn(ctx, name); err == nil {
			_, err = r.refresh(ctx, t)
		}
		// A missing topic does not keep the other topics from getting their initial offsets.
		if failed = cmp.Or(c.explain(err, name), failed); err != nil && !errors.Is(err, kafka.UnknownTopicOrPartition) {
			break
		}
	}
	if failed != nil {
		r.Close()
		return nil, failed
	}
	return r, nil
}

// Lag implements driver.Driver.
func (Driver) Lag(ctx context.Context, s *stream.Source, a driver.Access) (lag int64, _ error) {
	c, err := newClient(&s.Endpoint, a, "Read")
	if err != nil {
		return 0, err
	}
	defer c.Close()
	r := &reader{client: c, group: group{c.cluster, s.Group(), s.Namespace + "/" + s.Name}}
	for _, topic := range s.Topics {
		state, err := r.describe(ctx, topic)
		if err != nil || len(state.positions) == 0 {
			return 0, cmp.Or[error](err, kafka.GroupIdNotFound)
		}
		for i, p := range state.online {
			lag += max(0, state.ends[i]-state.positions[p.Index].offset)
		}
	}
	return lag, nil
}

func (r *reader) Close() {
	r.client.Close()
	r.fetches.release()
}

func (r *reader) Commit(ctx context.Context, offsets map[driver.Partition]int64) (failed error) {
	for _, t := range r.topics {
		changed := make(map[int32]int64)
		for p, offset := range offsets {
			if p.Topic == t.name && offset > t.committed[p.Number] {
				changed[p.Number] = offset
			}
		}
		failed = cmp.Or(failed, r.explain(r.commit(ctx, t, changed), t.name))
	}
	return failed
}

func (r *reader) commit(ctx context.Context, t *topic, offsets map[int32]int64) error {
	if len(offsets) == 0 || t.outdated != nil {
		return t.outdated
	}
	err := r.group.commit(ctx, t.name, t.id, offsets)
	if err == nil {
		maps.Copy(t.committed, offsets)
	}
	return err
}

func (r *reader) Check(ctx context.Context) (progress driver.Progress, _ error) {
	progress.TopicIDs = make(map[string]string, len(r.topics))
	for _, t := range r.topics {
		progress.TopicIDs[t.name] = t.id
		state, err := r.refresh(ctx, t)
		if err == nil {
			err = r.skipExpired(ctx, t, state)
		}
		if err != nil {
			return driver.Progress{}, r.explain(err, t.name)
		}
		for i, p := range state.online {
			progress.Lag += max(0, state.ends[i]-t.committed[p.Index])
		}
		if offline := state.partitions - len(state.online); offline > 0 {
			progress.Stopped = stream.Problemf(stream.Unreachable, "the topic %s has no leader for %d of its partitions: check its brokers", t.name, offline)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	progress.Expired, r.expired = r.expired, 0
	progress.Stopped = cmp.Or(r.stopped, progress.Stopped)
	return progress, nil
}

// topicState is what the brokers say about a topic.
type topicState struct {
	id           string
	partitions   int
	positions    map[int32]position
	online       []transport.Partition // the partitions that have a leader
	starts, ends []int64               // of the online partitions
}

func (r *reader) describe(ctx context.Context, topic string) (*topicState, error) {
	leaders, err := r.leaders(ctx, topic)
	if err != nil {
		return nil, err
	}
	s := &topicState{partitions: len(leaders)}
	for i, leader := range leaders {
		if leader >= 0 {
			s.online = append(s.online, transport.Partition{Topic: topic, Index: int32(i)})
		}
	}
	if s.positions, err = r.group.positions(ctx, topic, s.partitions); err != nil {
		return nil, err
	}
	// A new group needs all partitions: a partition that got no offset now would later count as added.
	if len(s.online) == 0 || len(s.positions) == 0 && len(s.online) < s.partitions {
		return nil, kafka.LeaderNotAvailable
	}
	if s.starts, err = r.cluster.Offsets(ctx, transport.Earliest, s.online...); err != nil {
		return nil, err
	}
	if s.ends, err = r.cluster.Offsets(ctx, transport.Latest, s.online...); err != nil {
		return nil, err
	}
	id, err := r.cluster.TopicID(ctx, s.online[0])
	s.id = hex.EncodeToString(id[:])
	return s, err
}

// refresh commits a position in every partition of a topic, and hands new partitions to Read. Committing an unchanged offset keeps it
// from expiring, and fails if the group has got members.
func (r *reader) refresh(ctx context.Context, t *topic) (*topicState, error) {
	state, err := r.describe(ctx, t.name)
	if err != nil {
		return nil, err
	}
	if t.committed == nil {
		t.id, t.committed = state.id, make(map[int32]int64)
	}
	if err := r.verify(t, state); err != nil {
		t.outdated = err
		return nil, err
	}
	offsets := make(map[int32]int64)
	for i, p := range state.online {
		at, known := state.positions[p.Index]
		switch {
		case len(state.positions) == 0 && r.source.InitialOffset != stream.Earliest:
			at.offset = state.ends[i]
		case !known:
			at.offset = state.starts[i]
		case at.offset > state.ends[i]:
			if err := r.stopIfTruncated(ctx, t, p, at.offset); err != nil {
				return nil, err
			}
		}
		offsets[p.Index] = at.offset
	}
	if err := r.commit(ctx, t, offsets); err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range state.online {
		if r.partitions[p] == nil {
			r.partitions[p] = &partition{Partition: p, topic: t, next: offsets[p.Index]}
		}
	}
	return state, nil
}

// verify returns an error unless the group's offsets are this reader's, and refer to the topic that has the name now.
func (r *reader) verify(t *topic, state *topicState) error {
	differs := func(id string) bool {
		return id == truncatedID || id != "" && id != noTopicID && state.id != noTopicID && id != state.id
	}
	if differs(t.id) || len(state.positions) == 0 && differs(r.access.TopicIDs[t.name]) { // Kafka deletes the offsets with their topic
		return r.replaced(t)
	}
	for _, at := range state.positions {
		if differs(at.topicID) {
			return r.replaced(t)
		}
	}
	for i, offset := range t.committed {
		if at, known := state.positions[i]; !known || at.offset != offset {
			return stream.Problemf(stream.Connecting, "another program has changed the offsets of the group %s: the source continues from there", r.group.name)
		}
	}
	return nil
}

// stopIfTruncated fetches an offset that seems to be beyond the end, because a new leader may report too low an end.
func (r *reader) stopIfTruncated(ctx context.Context, t *topic, p transport.Partition, offset int64) error {
	f, err := r.cluster.Fetch(ctx, p, offset, 1, transport.ReadCommitted)
	if err != nil || f.Code != int16(kafka.OffsetOutOfRange) {
		return err
	}
	t.outdated = r.replaced(t)
	return cmp.Or(r.group.commit(ctx, t.name, truncatedID, map[int32]int64{p.Index: offset}), t.outdated)
}

func (r *reader) replaced(t *topic) error {
	return stream.Problemf(stream.TopicReplaced, "the topic %[1]s was recreated or has lost records, so the group's offsets do not fit it: "+
		"set them, for example with kafka-consumer-groups.sh --group %[2]s --topic %[1]s --reset-offsets --to-earliest --execute", t.name, r.group.name)
}

// skipExpired lets a paused source report deleted records. Once Read runs, it finds them itself.
func (r *reader) skipExpired(ctx context.Context, t *topic, state *topicState) error {
	offsets := make(map[int32]int64)
	r.mu.Lock()
	for i, id := range state.online {
		if p, start := r.partitions[id], state.starts[i]; !r.reading && p.next < start {
			r.expired += start - p.next
			p.next, offsets[p.Index] = start, start
		}
	}
	r.mu.Unlock()
	return r.commit(ctx, t, offsets)
}
