package transport

import (
	"context"
	"encoding/binary"
	"errors"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// TopicID is Kafka's ID of a topic (KIP-516). A recreated topic gets a new ID. It is zero on brokers without topic IDs, such as
// Kafka before 3.1.
type TopicID [16]byte

// metadataWithIDs is the first version of the metadata request that supports topic ids.
const metadataWithIDs = 12

var errMetadata = errors.New("malformed answer about a topic")

// TopicID returns the ID of p's topic. It queries the partition's leader, because other brokers may have stale metadata.
func (c *Cluster) TopicID(ctx context.Context, p Partition) (id TopicID, err error) {
	b, err := c.Leader(ctx, p)
	if err != nil {
		return id, err
	}
	var refused error
	err = b.withLink(ctx, func(ctx context.Context, l *link) (err error) {
		if id, err = l.topicID(ctx, p.Topic); errors.Is(err, backend.ErrNotFound) {
			refused, err = err, nil
		}
		return err
	})
	return id, errors.Join(err, refused)
}

// topicID returns the id that a topic has now, or ErrNotFound.
func (l *link) topicID(ctx context.Context, topic string) (id TopicID, err error) {
	if l.rawVersions[apiMetadata] < metadataWithIDs {
		return id, nil
	}
	body := append([]byte{2}, id[:]...) // one topic, with a zero ID so that it is looked up by name
	body = binary.AppendUvarint(body, uint64(len(topic)+1))
	body = append(body, topic...)
	body = append(body, 0, 0, 0, 0) // no tags, no auto-creation, no authorized operations, no tags
	answer, err := l.rawRequest(ctx, apiMetadata, metadataWithIDs, 9, body)
	if err != nil {
		return id, err
	}
	r := &decoder{b: answer}
	r.tags()  // the header's tagged fields
	r.int32() // throttle time in ms
	for range r.compactCount() {
		r.int32()       // broker ID
		r.compactText() // host
		r.int32()       // port
		r.compactText() // rack
		r.tags()
	}
	r.compactText() // the cluster's id
	r.int32()       // controller
	if r.compactCount() != 1 {
		return id, errMetadata
	}
	code := r.int16()
	r.compactText() // the topic's name
	copy(id[:], r.take(len(id)))
	if r.bad {
		return id, errMetadata
	}
	return id, ErrorOf(code)
}
