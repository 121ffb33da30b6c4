package adopt

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/sidestep-dev/sidestep/sequence"
)

const (
	sidestepClass         = "Sidestep"
	classAnnotation       = "eventing.knative.dev/broker.class"
	orderingAnnotation    = "sidestep.dev/ordering"
	kafkaOrderAnnotation  = "kafka.eventing.knative.dev/delivery.order"
	parallelismAnnotation = "rabbitmq.eventing.knative.dev/parallelism"
)

// changeClass gives the copy of a Broker its class, and notes what changes with it.
func (m *move) changeClass(broker object) error {
	from, to := implementation(m.old), cmp.Or(m.To, sidestepClass)
	switch {
	case from == to:
		return fmt.Errorf("%s is of the class %s already; --to names another class", m.old.id(), to)
	case strings.HasSuffix(to, sequence.ChannelKind):
		return fmt.Errorf("--to is %q: for a Broker want a class, such as MTChannelBasedBroker or Kafka", to)
	}
	broker.set(to, "metadata", "annotations", classAnnotation)
	if config := broker.at("spec", "config"); config != nil && from != sidestepClass {
		m.note("Not copied: spec.config, with any partitions and retention that %s %s sets.", config.kind(), config.text("name"))
	}
	delete(broker.at("spec"), "config")
	switch {
	case to != sidestepClass:
		m.note("The copy gets the cluster's default spec.config. If the class %s needs another, add it before you apply the copy.", to)
	case strings.HasPrefix(from, "Kafka") || m.brokerOnKafkaChannel():
		m.noteStorage("Kafka kept all events for the topic's retention")
	case !m.live && (from == "" || from == "MTChannelBasedBroker"):
		m.note("Order: the files do not say what is behind the Broker. If it keeps order, give the copied Triggers \"%s: PerKey\".", orderingAnnotation)
	}
	if topic := m.old.text("metadata", "annotations", "kafka.eventing.knative.dev/external.topic"); topic != "" {
		m.note("The copy neither reads nor writes the topic %s.", topic)
	}
	return nil
}

func (m *move) brokerOnKafkaChannel() bool {
	return m.old.text("status", "annotations", "knative.dev/channelKind") == kafkaChannel
}

// companionName names the copy of a Trigger or EventPolicy.
func (m *move) companionName(o object) string { return sequence.ChildName(o.name(), "-"+m.Name) }

func (m *move) copyTriggers(ctx context.Context) error {
	all, err := m.list(ctx, triggers, m.Namespace)
	if err != nil {
		return err
	}
	for _, t := range all {
		broker := cmp.Or(t.text("spec", "brokerRef", "name"), t.text("spec", "broker"), "default")
		if broker != m.old.name() || !sameNamespace(t.text("spec", "brokerRef", "namespace"), m.Namespace) {
			continue
		}
		if t.generated() {
			m.note("Not copied: %s, which its owner makes. Point that owner at the copy.", t.id())
			continue
		}
		fresh := m.duplicate(t, m.companionName(t))
		fresh.set(m.Name, "spec", "broker")
		delete(fresh.at("spec"), "brokerRef")
		m.keepOrder(t, fresh)
		m.noteDelivery(m.copy, t.at("spec", "delivery"), m.old.at("spec", "delivery"))
		if m.triggers[t.name()], err = m.add(fresh, all); err != nil {
			return err
		}
		m.obsolete = append(m.obsolete, t.id())
	}
	if len(m.triggers) == 0 {
		m.note("%s has no Trigger in %s, so its copy would drop every event.", m.old.id(), m.place())
	}
	return m.checkOrphans(all)
}

// keepOrder translates what made the old Trigger ordered.
func (m *move) keepOrder(old, fresh object) {
	annotations := old.at("metadata", "annotations")
	parallelism := fmt.Sprint(cmp.Or[any](annotations[parallelismAnnotation], 1))
	rabbit := implementation(m.old) == "RabbitMQBroker" || annotations[parallelismAnnotation] != nil
	delete(fresh.at("metadata", "annotations"), kafkaOrderAnnotation)
	delete(fresh.at("metadata", "annotations"), parallelismAnnotation)
	var former string
	switch {
	case strings.EqualFold(strings.TrimSpace(annotations.text(kafkaOrderAnnotation)), "ordered"), m.brokerOnKafkaChannel():
		former = "Kafka orders each partition"
	case rabbit && parallelism == "1":
		former = "with a parallelism of 1, RabbitMQ delivers one event at a time"
	case rabbit:
		m.note("Not copied: the parallelism %s of %s. To limit calls, annotate its Service: see docs/steps/writing.md.", parallelism, old.id())
		return
	case annotations.text(orderingAnnotation) != sequence.PerKey || !onSidestep(m.old):
		return
	}
	switch class := implementation(m.copy); {
	case class == sidestepClass:
		fresh.set(sequence.PerKey, "metadata", "annotations", orderingAnnotation)
		m.noteOrder(former)
	case strings.HasPrefix(class, "Kafka"):
		fresh.set("ordered", "metadata", "annotations", kafkaOrderAnnotation)
		m.note(orderMayBreak)
	default:
		m.note("Order: %s is ordered, and its copy may not be.", old.id())
	}
}
