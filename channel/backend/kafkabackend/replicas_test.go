package kafkabackend

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// copiesOf returns a topic's replication factor.
func copiesOf(t *testing.T, address, topic string) int {
	t.Helper()
	r := kmsg.NewMetadataRequest()
	of := kmsg.NewMetadataRequestTopic()
	of.Topic = &topic
	r.Topics = append(r.Topics, of)
	answer, err := r.RequestWith(ctxOf(t), client(t, address))
	must(t, err)
	must(t, kerr.ErrorForCode(answer.Topics[0].ErrorCode))
	return len(answer.Topics[0].Partitions[0].Replicas)
}

// Without Config.Replicas, every topic gets the cluster's default replication factor.
func TestTopicsHaveAsManyCopiesAsIsUsual(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		brokers, set, want int
		inSync             string
		old                bool // simulate a broker that requires an explicit replication factor (before KIP-464)
	}{
		{3, 0, 3, "2", false},
		{3, 0, 3, "1", true},
		{1, 0, 1, "1", false},
		{3, 1, 1, "1", false},
		{4, 4, 4, "3", false},
	} {
		fakes := startFake(t, tt.brokers)
		if tt.old {
			refuseUsual(fakes)
		}
		address := fakes.ListenAddrs()[0]
		c := Config{Brokers: fakes.ListenAddrs(), Prefix: newPrefix(), Replicas: tt.set}
		b := connectTo(t, c)
		for _, topic := range []string{c.Prefix + ".catalog", c.Prefix + ".fleet", topicNamed(t, b, makeLog(t, b, false))} {
			if n := copiesOf(t, address, topic); n != tt.want {
				t.Errorf("%+v: topic %s has %d copies", tt, topic, n)
			}
			if n := inForce(t, address, topic)[minInSync]; n != tt.inSync && !tt.old {
				t.Errorf("%+v: topic %s needs %s confirmations", tt, topic, n)
			}
		}
	}
}

func refuseUsual(fakes *kfake.Cluster) {
	fakes.ControlKey(int16(kmsg.CreateTopics), func(r kmsg.Request) (kmsg.Response, error, bool) {
		fakes.KeepControl()
		if asked := r.(*kmsg.CreateTopicsRequest).Topics; asked[0].ReplicationFactor > 0 {
			return nil, nil, false
		}
		answer := r.ResponseKind().(*kmsg.CreateTopicsResponse)
		for _, asked := range r.(*kmsg.CreateTopicsRequest).Topics {
			a := kmsg.NewCreateTopicsResponseTopic()
			a.Topic, a.ErrorCode = asked.Topic, kerr.InvalidReplicationFactor.Code
			answer.Topics = append(answer.Topics, a)
		}
		return answer, nil, true
	})
}
