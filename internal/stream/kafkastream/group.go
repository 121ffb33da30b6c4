package kafkastream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol/offsetcommit"
	"github.com/segmentio/kafka-go/protocol/offsetfetch"

	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
	"github.com/sidestep-dev/sidestep/internal/stream"
)

const (
	// metadataFormat is what a source commits with each offset: the topic's ID, the source, and the time in Unix seconds.
	metadataFormat = "sidestep %s %s %d"
	// ownerTimeout is how long a commit keeps other sources from the group. Kafka cannot tell sources apart, as none is a member.
	ownerTimeout = 30 * time.Second
)

// group reads and writes the offsets of a consumer group.
type group struct {
	cluster *transport.Cluster
	name    string
	owner   string // the source, as "namespace/name"
}

// position is a committed offset. Its topicID is "" if another program has committed it.
type position struct {
	offset  int64
	topicID string
}

// positions returns the committed offsets of a topic, by partition.
func (g *group) positions(ctx context.Context, topic string, partitions int) (map[int32]position, error) {
	request := offsetfetch.RequestTopic{Name: topic}
	for i := range int32(partitions) {
		request.PartitionIndexes = append(request.PartitionIndexes, i)
	}
	found := make(map[int32]position)
	err := g.cluster.AtCoordinator(ctx, g.name, func(b *transport.Broker) error {
		answer, err := b.Call(ctx, &offsetfetch.Request{GroupID: g.name, Topics: []offsetfetch.RequestTopic{request}})
		if err != nil {
			return err
		}
		response, _ := answer.(*offsetfetch.Response)
		if response.ErrorCode == int16(kafka.GroupIdNotFound) {
			return nil
		}
		err = transport.ErrorOf(response.ErrorCode)
		for _, t := range response.Topics {
			for _, p := range t.Partitions {
				if err = cmp.Or(err, transport.ErrorOf(p.ErrorCode)); err == nil && p.CommittedOffset >= 0 {
					found[p.PartitionIndex], err = g.parse(p.CommittedOffset, p.Metadata)
				}
			}
		}
		return err
	})
	return found, g.explain(err)
}

func (g *group) parse(offset int64, metadata string) (position, error) {
	var topicID, owner string
	var seconds int64
	if n, _ := fmt.Sscanf(metadata, metadataFormat, &topicID, &owner, &seconds); n < 3 {
		return position{offset: offset}, nil
	}
	if owner != g.owner && time.Since(time.Unix(seconds, 0)).Abs() < ownerTimeout {
		return position{}, stream.Problemf(stream.GroupInUse, "the source %.130s reads as the group %s: give each source its own consumerGroup", owner, g.name)
	}
	return position{offset, topicID}, nil
}

func (g *group) commit(ctx context.Context, topic, topicID string, offsets map[int32]int64) error {
	request := offsetcommit.RequestTopic{Name: topic}
	metadata := fmt.Sprintf(metadataFormat, topicID, g.owner, time.Now().Unix())
	for i, offset := range offsets {
		request.Partitions = append(request.Partitions, offsetcommit.RequestPartition{
			PartitionIndex: i, CommittedOffset: offset, CommittedLeaderEpoch: -1, CommittedMetadata: metadata,
		})
	}
	return g.explain(g.cluster.AtCoordinator(ctx, g.name, func(b *transport.Broker) error {
		answer, err := b.Call(ctx, &offsetcommit.Request{
			GroupID: g.name, GenerationID: -1, RetentionTimeMs: -1, Topics: []offsetcommit.RequestTopic{request},
		})
		if err != nil {
			return err
		}
		response, _ := answer.(*offsetcommit.Response)
		for _, t := range response.Topics {
			for _, p := range t.Partitions {
				err = cmp.Or(err, transport.ErrorOf(p.ErrorCode))
			}
		}
		return err
	}))
}

func (g *group) explain(err error) error {
	switch {
	case isAny(err, kafka.UnknownMemberId, kafka.IllegalGeneration, kafka.RebalanceInProgress):
		return stream.Problemf(stream.GroupInUse, "another program reads as the group %s: stop it, or use another consumerGroup", g.name)
	case errors.Is(err, kafka.GroupAuthorizationFailed):
		return stream.Problemf(stream.NotAuthorized, "the login needs the right Read on the group %s", g.name)
	}
	return err
}
