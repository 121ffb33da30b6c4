package manifest

import (
	"strings"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/sequence"
)

// streamObject is a SidestepSource or a SidestepSink.
type streamObject struct {
	key     objectKey
	channel string
	source  *stream.Source // nil for a sink
	sink    *stream.Sink   // nil for a source
	flow    *sequence.Destination
	flowAt  value
}

func (o *streamObject) log() string { return o.key.namespace + "/" + o.channel }

func (o *streamObject) expand() (sequence.Channel, sequence.Subscription) {
	ref := sequence.Ref{APIVersion: sequence.SidestepVersion, Kind: sequence.SidestepKind, Name: o.channel}
	spec := sequence.ChannelSpec{Ordering: sequence.PerKey, Partitions: 1}
	return sequence.Channel{APIVersion: ref.APIVersion, Kind: ref.Kind, Namespace: o.key.namespace, Name: o.channel, Spec: spec},
		sequence.Subscription{Namespace: o.key.namespace, Name: o.channel, Channel: ref, Reply: o.flow}
}

// streamHints says what to write in place of Knative's kinds. They stay ignored, or YAML exported from a cluster would take records from
// production's consumer group.
var streamHints = map[string]string{
	"KafkaSource": "; to read its topics, write a " + stream.SourceKind + " with another consumerGroup",
	"KafkaSink":   "; to write to its topic, write a " + stream.SinkKind,
}

func intoString(s *string) func(value) { return func(v value) { *s = v.str() } }

func intoStrings(list *[]string) func(value) {
	return func(v value) { v.list(func(item value) { *list = append(*list, item.str()) }) }
}

// onlyField returns the decoder of an object that has exactly one field.
func onlyField(name string, decode func(value)) func(value) {
	return func(v value) {
		v.object(fields{name: decode})
		v.require(name)
	}
}

// decodeEndpoint decodes an object whose spec and spec.nats have the given fields, besides the fields of e.
func (d *document) decodeEndpoint(root value, e *stream.Endpoint, spec, nats fields, required ...string) objectKey {
	d.decodeMeta(root, labelName())
	e.Namespace, e.Name = d.meta.namespace, d.meta.name
	nats["url"], spec["bootstrapServers"] = intoString(&e.URL), intoStrings(&e.BootstrapServers)
	spec["nats"] = func(v value) { v.object(nats) }
	spec["auth"] = onlyField("secret", onlyField("ref", onlyField("name", func(v value) {
		e.Secret = v.str()
		subdomainName().check(v, e.Secret)
	})))
	d.decodeSpec(root, spec, required...)
	return objectKey{d.kind, e.Namespace, e.Name}
}

// reportMistakes reports each mistake at its field. After a decoding problem they would only be its consequences.
func (d *document) reportMistakes(root value, mistakes []stream.Mistake) {
	if d.broken {
		return
	}
	for _, m := range mistakes {
		at := root
		for name := range strings.SplitSeq("spec."+m.Field, ".") {
			outer := at
			at = outer.at(name)
			outer.within(name, func(field value) { at = field })
		}
		at.problem("%s", m.Message)
	}
}

func (d *document) decodeSource(root value) {
	s := new(stream.Source)
	o := &streamObject{source: s}
	ofFlow := func(v value) { v.problem("is a setting of the flow that the sink names, and not of a source") }
	o.key = d.decodeEndpoint(root, &s.Endpoint, fields{
		"topics": intoStrings(&s.Topics), "consumerGroup": intoString(&s.ConsumerGroup), "initialOffset": intoString(&s.InitialOffset),
		"delivery": ofFlow, "ordering": ofFlow,
		"net": func(v value) {
			v.problem("is not available: put the login into one Secret, and name it in auth.secret.ref.name")
		},
		"sink": func(v value) {
			if o.flow, o.flowAt = d.destination(v, nil), v; o.flow.URI != "" || o.flow.Ref != nil && o.flow.Ref.Kind == serviceKind {
				v.problem("want only a ref to a Sequence, Parallel, Broker or SidestepWorkflow; to call a service, make it the step of a Sequence")
			}
		},
	}, fields{"stream": intoString(&s.Stream), "subjects": intoStrings(&s.Subjects)}, "sink")
	d.reportMistakes(root, s.Validate())
	o.channel, d.load.set.sources = sequence.SourceChannel(s.Name), append(d.load.set.sources, o)
}

func (d *document) decodeSink(root value) {
	s := new(stream.Sink)
	key := d.decodeEndpoint(root, &s.Endpoint, fields{"topic": intoString(&s.Topic)}, fields{"subject": intoString(&s.Subject)})
	d.reportMistakes(root, s.Validate())
	d.load.set.sinks = append(d.load.set.sinks, &streamObject{key: key, channel: sequence.SinkChannel(s.Name), sink: s})
}

func (b *tableBuilder) addStreams(channels map[string]*flow.Channel) {
	for _, o := range b.set.sources {
		tables.AsSource(channels[o.log()], channels[o.log()].Subscriptions[0], o.source)
	}
	for _, o := range b.set.sinks {
		tables.AsSink(channels[o.log()], channels[o.log()].Subscriptions[0], o.sink)
	}
}

// checkSources reports the sources that a dispatcher would refuse to read. It needs files without other problems.
func (l *loading) checkSources() {
	if len(l.set.sources) == 0 || len(l.problems) > 0 || l.set.captured {
		return
	}
	v := l.set.view()
	for i := 0; v != nil && i < len(l.set.sources); i++ {
		o := l.set.sources[i]
		if err := v.CheckSource(v.Step(v.ByLog(o.log()).Subscriptions[0].UID), nil); err != nil {
			o.flowAt.problem("%v", err)
		}
	}
}

// unsyncedStore warns if the embedded store may lose records that a source has committed.
func (s *Set) unsyncedStore() Problems {
	if c := &s.Config; len(s.sources) == 0 || c.Backend == BackendKafka || !c.NATS.Memory && (c.Backend == BackendNATS || c.NATS.SyncAlways) {
		return nil
	}
	p := s.sources[0].flowAt.place()
	p.Message = "warning: a power cut can lose records that the source has committed: set nats: {storage: file, sync: always} in config-sidestep"
	return Problems{&p}
}
