package reconcile

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/kafkabackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
)

// A log on Kafka follows changes to spec.kafka. On other backends, the channel reports that spec.kafka has no effect.
func TestTopicsOfAChannelGoByItsSpec(t *testing.T) {
	brokers, err := kfake.NewCluster(kfake.NumBrokers(3))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(brokers.Close)
	kafka, err := kafkabackend.Connect(t.Context(), kafkabackend.Config{Brokers: brokers.ListenAddrs()})
	if err != nil {
		t.Fatal(err)
	}
	swap := swapbackend.New(swapbackend.Config{Home: func(string) string { return "n" }})
	t.Cleanup(func() { _ = swap.Close(context.Background()) })
	for name, b := range map[string]backend.Backend{"k": kafka, "n": membackend.New(membackend.Options{})} {
		if err := swap.Add(name, b); err != nil {
			t.Fatal(err)
		}
	}
	for _, home := range []string{"k", "n"} {
		state := new(clusterbackends.State)
		state.Homes.Default, state.Backends = home, map[string]backends.Spec{"k": {Kind: "kafka"}, "n": {Kind: "nats"}}
		c := named("on-" + home)
		c.Spec.Kafka = &v1alpha1.KafkaTopics{ReplicationFactor: 3, Retention: "2h"}
		api := apiServer(t, c)
		reconcile := reconciling(t, api, swap, state, c, time.Now)
		for _, tt := range []struct {
			spec *v1alpha1.KafkaTopics
			want backend.Log
		}{
			{c.Spec.Kafka, backend.Log{Replicas: 3, Retention: 2 * time.Hour}},
			{&v1alpha1.KafkaTopics{Retention: "72h"}, backend.Log{Retention: 72 * time.Hour}},
			{nil, backend.Log{}},
		} {
			is := reconcile()
			is.Spec.Kafka = tt.spec
			if err := api.Update(t.Context(), is); err != nil {
				t.Fatal(err)
			}
			is = reconcile()
			tt.want.Name = "n/" + c.Name
			if home == "k" && !kafka.Adjusted(tt.want) {
				t.Errorf("%+v: the log has not %+v", tt.spec, tt.want)
			}
			got := is.Conditions().GetCondition(v1alpha1.ConditionKafkaSettingsUsed)
			if wants := home == "n" && tt.spec != nil; (got != nil) != wants {
				t.Errorf("%s, %+v: condition %+v", home, tt.spec, got)
			} else if wants && (!got.IsFalse() || !strings.Contains(got.Message, "no effect on the backend nats")) {
				t.Errorf("%s, %+v: condition %+v", home, tt.spec, got)
			}
		}
	}
}
