package adopt

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"strings"

	"github.com/sidestep-dev/sidestep/sequence"
)

const (
	inMemoryChannel = "InMemoryChannel"
	kafkaChannel    = "KafkaChannel"
	maxPartitions   = 256
)

// channelVersions has the API versions of the kinds that --to knows by name.
var channelVersions = object{
	sequence.SidestepKind:  sequence.SidestepVersion,
	sequence.ChannelKind:   sequence.MessagingVersion,
	inMemoryChannel:        sequence.MessagingVersion,
	kafkaChannel:           "messaging.knative.dev/v1beta1",
	"NatsJetStreamChannel": "messaging.knative.dev/v1alpha1",
}

// implementation returns a Broker's class, or GROUP/VERSION/KIND of a flow's channels. It is "" if a file relies on the default.
func implementation(flow object) string {
	if flow.kind() == sequence.BrokerKind {
		return flow.text("metadata", "annotations", classAnnotation)
	}
	return path.Join(flow.text("spec", "channelTemplate", "apiVersion"), flow.text("spec", "channelTemplate", "kind"))
}

func onSidestep(flow object) bool {
	kind := path.Base(implementation(flow))
	return kind == sidestepClass || kind == sequence.SidestepKind
}

// changeChannel gives the copy of a Sequence or Parallel its channelTemplate, and notes what changes with it.
func (m *move) changeChannel(ctx context.Context, flow object) error {
	version, to := path.Split(cmp.Or(m.To, sequence.SidestepKind))
	if version = cmp.Or(strings.TrimSuffix(version, "/"), channelVersions.text(to)); group(version) == "" || to == "" {
		return fmt.Errorf("--to is %q: want %s, or GROUP/VERSION/KIND", m.To, strings.Join(channelVersions.keys(), ", "))
	}
	from, settings, err := m.channelSettings(ctx)
	if err != nil {
		return err
	}
	if why := m.old.unready(); from == to && m.live && why != "" {
		return fmt.Errorf("%s\nIt names the %s already. If its kind was edited, \"sidestep flows\" says how to undo that", why, to)
	}
	if from == to {
		return fmt.Errorf("%s is on the %s already; --to names another kind of channel", m.old.id(), to)
	}
	template := object{"apiVersion": version, "kind": to}
	flow.set(template, "spec", "channelTemplate")
	if delivery := settings.at("delivery"); delivery != nil {
		template.set(delivery, "spec", "delivery")
	}
	switch {
	case from == kafkaChannel && to == sequence.SidestepKind:
		m.fromKafka(settings, template)
	case from == inMemoryChannel && to == sequence.SidestepKind:
		m.note("Senders: they get 202 once the event is stored, and no longer learn from the status that a step has failed.")
	case from == "":
		m.note("Order: the files do not say which channel the flow has. If it is a KafkaChannel, give the copy \"ordering: PerKey\" before you apply it.")
	case settings.text("ordering") == sequence.PerKey && to == kafkaChannel:
		m.note(orderMayBreak)
		delete(settings, "ordering")
	case settings.text("ordering") == sequence.PerKey:
		m.note("Order: the %s does not keep the order by key.", to)
	case to == sequence.SidestepKind:
		m.note("Order: the copy is unordered. If you rely on the order of the %s, give the copy \"ordering: PerKey\" before you apply it.", from)
	}
	if n := settings["partitions"]; n != nil && to == kafkaChannel {
		template.set(n, "spec", "numPartitions")
		delete(settings, "partitions")
	}
	for _, key := range settings.keys() {
		if key != "delivery" && key != "subscribers" && settings.text(key) != sequence.Unordered {
			m.note("Not copied: spec.%s of the %s.", key, from)
		}
	}
	for _, step := range append(flow.list("spec", "steps"), flow.list("spec", "branches")...) {
		m.noteDelivery(flow, step.at("delivery"), settings.at("delivery"))
	}
	return nil
}

// channelSettings returns the kind and spec of the old flow's channels. It prefers the first channel to the template, because
// Knative does not apply a template's edits to existing channels.
func (m *move) channelSettings(ctx context.Context) (kind string, spec object, _ error) {
	channel, err := m.firstChannel(ctx, m.old)
	if channel == nil {
		channel = m.old.manifest().at("spec", "channelTemplate")
	}
	if channel.kind() == sequence.ChannelKind { // a Channel only wraps another kind
		delivery := channel.at("spec", "delivery")
		if channel = asObject(clone(channel.at("spec", "channelTemplate"))); delivery != nil {
			channel.set(delivery, "spec", "delivery")
		}
	}
	return channel.kind(), channel.at("spec"), err
}

const orderMayBreak = "Order can break while both flows hold events. To rule that out, stop the senders until the old flow is empty."

// fromKafka moves a KafkaChannel's settings into the template of a SidestepChannel, or names the difference.
func (m *move) fromKafka(settings, template object) {
	template.set(sequence.PerKey, "spec", "ordering")
	m.noteOrder("a KafkaChannel orders each partition")
	if n, _ := settings["numPartitions"].(int); n > 0 {
		if template.set(min(n, maxPartitions), "spec", "partitions"); n > maxPartitions {
			m.note("Partitions: the copy has %d, which is the most, in place of %d.", maxPartitions, n)
		}
	}
	m.noteStorage("Kafka kept all events for " + cmp.Or(settings.text("retentionDuration"), "the topic's retention"))
	for _, key := range []string{"numPartitions", "retentionDuration", "replicationFactor"} {
		delete(settings, key)
	}
}

func (m *move) noteOrder(former string) {
	m.note("Order: %s. The copy orders only events that have the same attribute partitionkey.", former)
	m.note(orderMayBreak)
}

func (m *move) noteStorage(former string) {
	m.note("Retention: %s. Sidestep keeps an event until it is delivered, with the backend and replication of config-sidestep.", former)
}

// noteDelivery names how the attempts of a step or Trigger differ in the copy, although its delivery is copied as it is.
func (m *move) noteDelivery(flow, delivery, inherited object) {
	hasSink := delivery["deadLetterSink"] != nil || inherited["deadLetterSink"] != nil
	if delivery == nil {
		delivery = inherited
	}
	switch {
	case onSidestep(flow):
		// Knative writes its default delivery into a Broker of any class.
		if len(delivery) == 0 && (m.live || flow.kind() != sequence.BrokerKind) {
			m.note("Retries: a step without a delivery had none, and now gets 20 by default. \"delivery: {retry: 0}\" keeps the one attempt.")
		}
		if delivery.text("backoffPolicy") == "linear" {
			m.note("Retries: with a linear backoff, Sidestep also pauses before the first retry.")
		}
		if !hasSink {
			m.note("Dead letters: without a dead letter sink, failed events are now kept, for 7 days by default.")
		}
	case onSidestep(m.old):
		m.note("Only Sidestep obeys the annotations sidestep.dev/ of Services and Triggers, and passes large data by reference.")
		if len(delivery) == 0 {
			m.note("Retries: a step without a delivery no longer gets any.")
		}
		if !hasSink {
			m.note("Dead letters: without a dead letter sink, failed events are no longer kept.")
		}
	}
}
