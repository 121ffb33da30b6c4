package kafkabackend

import (
	"strconv"

	"github.com/segmentio/kafka-go/protocol/createtopics"
	"github.com/segmentio/kafka-go/protocol/incrementalalterconfigs"
)

const (
	// clusterDefault, as a new topic's replication factor, tells Kafka to use its default.replication.factor (KIP-464).
	clusterDefault = -1
	minInSync      = "min.insync.replicas"
)

// raiseMinInSync raises min.insync.replicas to the replication factor minus one, on new topics with three or more replicas. With Kafka's
// default of 1, the failure of one broker could lose confirmed records.
//
// We cannot always set this when we create a topic: we may not know the replication factor yet, or the cluster may reject the setting.
func (b *Backend) raiseMinInSync(made []createtopics.ResponseTopic) {
	r := &incrementalalterconfigs.Request{}
	for i := range made {
		t := &made[i]
		if t.ErrorCode != 0 || t.ReplicationFactor < 3 || minInSyncOf(t) >= int(t.ReplicationFactor)-1 {
			continue
		}
		r.Resources = append(r.Resources, incrementalalterconfigs.RequestResource{
			ResourceType: topicResource, ResourceName: t.Name, Configs: []incrementalalterconfigs.RequestConfig{
				{Name: minInSync, ConfigOperation: configSet, Value: strconv.Itoa(int(t.ReplicationFactor) - 1)},
			},
		})
	}
	if len(r.Resources) == 0 {
		return
	}
	if err := b.alter(b.life, r); err != nil && b.life.Err() == nil {
		b.config.Logger.Warn("kafka: topics accept records that a single replica has confirmed; set "+minInSync+" to one less than there are replicas",
			"topics", len(r.Resources), "error", err)
	}
}

// minInSyncOf returns how many replicas must confirm a topic's records.
func minInSyncOf(t *createtopics.ResponseTopic) int {
	for _, c := range t.Configs {
		if c.Name == minInSync {
			n, _ := strconv.Atoi(c.Value)
			return n
		}
	}
	return 0
}
