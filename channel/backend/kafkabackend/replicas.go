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

// raiseMinInSync keeps one broker's failure from losing confirmed records, which Kafka's default min.insync.replicas of 1 allows. It
// raises the setting on newly created topics to the replication factor minus one. That cannot always be done at creation: the cluster may
// choose the factor, or reject the setting.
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
