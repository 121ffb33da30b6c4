package reconcile

import (
	"context"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// adjust applies changes in spec.kafka to an existing log.
func (w *work) adjust(ctx context.Context) error {
	if w.admin.Adjusted(w.description()) {
		return nil
	}
	if _, err := w.admin.EnsureLog(ctx, w.description()); err != nil {
		return err
	}
	w.event(normal, "TopicsAdjusted", "Topics of the channel go by spec.kafka as it is now; "+
		"those that exist keep their replicas, which kafka-reassign-partitions.sh changes")
	return nil
}

// kafkaSettings sets a warning condition if spec.kafka is set but the log is not on Kafka. This is not an error, because an
// installation can switch to another backend and back.
func (w *work) kafkaSettings() {
	manage, on := w.c.Conditions(), w.c.Status.Backend
	if w.c.Spec.Kafka == nil || on == "" || on == manifest.BackendKafka {
		_ = manage.ClearCondition(v1alpha1.ConditionKafkaSettingsUsed)
		return
	}
	manage.MarkFalse(v1alpha1.ConditionKafkaSettingsUsed, "NotOnKafka",
		"spec.kafka has no effect on the backend %s, where all channels have the same replicas and retention; "+
			"leave it out, or give the namespace the backend kafka in config-sidestep", on)
}
