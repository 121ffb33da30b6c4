package manifest

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/sequence"
)

func (d *document) decodeSidestepChannel(root value) {
	d.decodeMeta(root, labelName())
	c := &sequence.Channel{APIVersion: d.apiVersion, Kind: d.kind, Namespace: d.meta.namespace, Name: d.meta.name}
	root.object(d.fields(fields{"spec": func(v value) { c.Spec = d.sidestepSpec(v) }}))
	d.load.set.channels = append(d.load.set.channels, c)
}

func (d *document) decodeChannel(root value) {
	d.decodeMeta(root, labelName())
	c := &sequence.Channel{APIVersion: d.apiVersion, Kind: d.kind, Namespace: d.meta.namespace, Name: d.meta.name}
	root.object(d.fields(fields{"spec": func(v value) { c.Spec = d.channelSpec(v) }}))
	d.load.set.channels = append(d.load.set.channels, c)
}

// maxPartitions limits the partitions of a channel, because each is a separate log on the broker.
const maxPartitions = 256

// sidestepSpec reads the spec of a SidestepChannel.
func (d *document) sidestepSpec(v value) sequence.ChannelSpec {
	var s sequence.ChannelSpec
	v.object(fields{
		"ordering": func(v value) { s.Ordering = v.oneOf(sequence.Unordered, sequence.PerKey) },
		"shortCircuit": func(v value) {
			s.ShortCircuit = v.oneOf(sequence.ShortCircuitColocated, sequence.ShortCircuitAlways, sequence.ShortCircuitNever)
		},
		"keepDeadLetters": func(v value) { s.KeepDeadLetters = keepFor(v) },
		"durability":      func(v value) { s.Durability = d.durability(v) },
		"retain":          func(v value) { s.Retain = max(0, keepFor(v)) },
		"maxBacklog":      func(v value) { s.MaxBacklog = v.integer(1, math.MaxInt64) },
		"awaitFlows":      func(v value) { s.AwaitFlows = v.boolean() },
		"deduplicate":     func(v value) { s.Deduplicate = deduplicate(v) },
		"history":         func(v value) { s.History = flowHistory(v) },
		"answers":         func(v value) { s.Answers = new(v.boolean()) },
		"carry":           func(v value) { s.Carry = carried(v) },
		"join":            func(v value) { d.join(v, &s) },
		"partitions":      func(v value) { s.Partitions = int(v.integer(1, maxPartitions)) },
		"kafka":           func(v value) { d.channelTopics(v, &s) },
		"delivery":        func(v value) { s.Delivery = d.delivery(v) },
		"subscribers":     notYours,
	})
	return s
}

func (d *document) durability(v value) string {
	if d.kind != WorkflowKind {
		v.problem("is only for a workflow; shortCircuit: Never stores the answer of each step")
		return ""
	}
	return v.oneOf(sequence.DurableCalls, sequence.DurableStart)
}

func deduplicate(v value) time.Duration {
	d, err := sequence.ParseDeduplicate(v.node.Value)
	if err != nil {
		v.problem("%v", err)
	}
	return d
}

// carried reads spec.carry, the attributes to copy from each step's event to its answer, and joins their names with commas.
func carried(v value) string {
	var names []string
	v.list(func(item value) {
		name := item.word("the name of an attribute")
		switch err := flow.CheckCarry(name); {
		case !isString(item.node): // item.word has already reported the problem
		case err != nil:
			item.problem("%v", err)
		case slices.Contains(names, name):
			item.problem("%s is named twice", name)
		default:
			names = append(names, name)
		}
	})
	if len(names) > flow.MaxCarry {
		v.problem("has %d names, want %d at most", len(names), flow.MaxCarry)
	}
	return strings.Join(names, ",")
}

// channelTopics reads a channel's Kafka topic settings. On another backend they cause only a notice, because the channel may have
// moved from Kafka or be about to move there.
func (d *document) channelTopics(v value, s *sequence.ChannelSpec) {
	v.object(fields{
		"replicationFactor": func(v value) { s.Replicas = replicas(v) },
		"retention":         func(v value) { s.Retention = retention(v) },
	})
	d.load.checks = append(d.load.checks, func(*index) {
		if on := d.load.set.Config.BackendOf(d.meta.namespace); on != BackendKafka {
			d.pass(v, "has no effect on the backend %s, where all channels have the same replicas and retention; with kafka the channel has its own", on)
		}
	})
}

// channelSpec reads the spec of a Channel and returns the spec of the SidestepChannel behind it.
func (d *document) channelSpec(v value) sequence.ChannelSpec {
	var template sequence.ChannelSpec
	var delivery *sequence.Delivery
	v.object(fields{
		"channelTemplate": func(v value) {
			d.templateType(v, sequence.SidestepKind)
			v.object(templateFields(func(v value) { template = d.sidestepSpec(v) }))
		},
		"delivery":    func(v value) { delivery = d.delivery(v) },
		"subscribers": notYours,
	})
	return sequence.Backing(template, delivery)
}

// notYours rejects a field that only Knative may write, unless the object was exported from a cluster.
func notYours(v value) {
	if v.doc.meta.stored {
		return
	}
	v.problem("is written by Knative; declare a Subscription instead")
}

// foreignChannel returns the kind of a Subscription's channel if another project implements that kind, or else "".
func foreignChannel(root value) (kind string) {
	root.within("spec", func(spec value) {
		spec.within("channel", func(ref value) {
			var to struct {
				APIVersion string `yaml:"apiVersion"`
				Kind       string
			}
			if ref.node.Decode(&to) == nil && strings.Contains(to.APIVersion, "/") && strings.HasSuffix(to.Kind, sequence.ChannelKind) && foreign(to.APIVersion, to.Kind) {
				if _, ours := kinds()[to.Kind]; !ours && to.Kind != inMemoryKind {
					kind = to.Kind
				}
			}
		})
	})
	return kind
}

func (d *document) decodeSubscription(root value) {
	d.decodeMeta(root, subdomainName())
	s := &sequence.Subscription{Namespace: d.meta.namespace, Name: d.meta.name}
	d.decodeSpec(root, fields{
		"channel":    func(v value) { s.Channel = d.channelRef(v) },
		"subscriber": func(v value) { s.Subscriber = d.destination(v, nil) },
		"reply":      func(v value) { s.Reply = d.destination(v, nil) },
		"delivery":   func(v value) { s.Delivery = d.delivery(v) },
	}, "channel", "subscriber")
	d.placeStep(s.Name, root)
	d.load.set.subscriptions = append(d.load.set.subscriptions, s)
}

// channelRef reads a Subscription's reference to its channel. The channel is always in the Subscription's namespace.
func (d *document) channelRef(v value) sequence.Ref {
	r := d.reference(v, true)
	if r.complete() && r.ref.Kind != sequence.ChannelKind && r.ref.Kind != sequence.SidestepKind {
		r.kind.problem("want %s or %s, got %q", sequence.ChannelKind, sequence.SidestepKind, r.kind.text())
		return r.ref
	}
	if r.complete() {
		d.load.checks = append(d.load.checks, func(ix *index) {
			if p := ix.find(r.ref, d.meta.namespace); p.why != nil {
				r.part(p.why.part).problem("%s", p.why.message)
			} else if _, is := d.load.declared[objectKey{WorkflowKind, d.meta.namespace, r.ref.Name}]; is {
				r.name.problem("is a workflow, which has its channel to itself; for its output use %s in its document.metadata", replyKey)
			}
		})
	}
	return r.ref
}
