package manifest

import (
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/trap"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Annotations of Brokers and Triggers.
const (
	classAnnotation = "eventing.knative.dev/broker.class"
	brokerClass     = "Sidestep"
	// These annotations are the equivalents of a SidestepChannel's spec.shortCircuit (for a Broker) and spec.ordering (for a Trigger). The
	// ordering annotation of Knative's Kafka Broker is accepted as well.
	shortCircuitAnnotation  = annotationPrefix + "short-circuit"
	orderingAnnotation      = annotationPrefix + "ordering"
	kafkaOrderingAnnotation = "kafka.eventing.knative.dev/delivery.order"
)

// trigger is a Trigger with its Broker and its compiled filter.
type trigger struct {
	sequence.Trigger
	broker objectKey
	filter *filter.Filter
	join   *join.Spec
}

func (d *document) decodeBroker(root value) {
	d.decodeMeta(root, labelName())
	b := &sequence.Broker{Namespace: d.meta.namespace, Name: d.meta.name}
	if at, ok := d.meta.annotationAt[classAnnotation]; ok && d.meta.annotations[classAnnotation] != brokerClass {
		d.pass(at, "is run as %s, whatever its class: on a cluster it would be another Broker's", brokerClass)
	}
	if at, ok := d.meta.annotationAt[shortCircuitAnnotation]; ok {
		b.ShortCircuit = at.oneOf(sequence.ShortCircuitColocated, sequence.ShortCircuitAlways, sequence.ShortCircuitNever)
	}
	if at, ok := d.meta.annotationAt[sequence.DeduplicateAnnotation]; ok {
		b.Deduplicate = deduplicate(at)
	}
	if at, ok := d.meta.annotationAt[sequence.HistoryAnnotation]; ok {
		var err error
		if b.History, err = ParseHistory(at.node.Value); err != nil {
			at.problem("%v", err)
		}
	}
	root.object(d.fields(fields{"spec": func(v value) {
		v.object(fields{
			"config":   ignored, // used only by Knative's channel-based brokers
			"delivery": func(v value) { b.Delivery = d.delivery(v) },
		})
	}}))
	d.load.set.brokers = append(d.load.set.brokers, b)
}

func (d *document) decodeTrigger(root value) {
	d.decodeMeta(root, subdomainName())
	t := &trigger{
		Trigger: sequence.Trigger{Namespace: d.meta.namespace, Name: d.meta.name, Ordering: d.ordering()},
		broker:  objectKey{sequence.BrokerKind, d.meta.namespace, defaultBroker},
	}
	t.join = d.triggerJoin(t.Ordering)
	var spec filter.Spec
	filterAt := root.at("spec.filter")
	brokerAt := d.meta.nameAt
	d.decodeSpec(root, fields{
		"broker": func(v value) { brokerAt, t.broker.name = v, v.word("the name of a Broker") },
		"brokerRef": func(v value) {
			r := d.reference(v, false)
			brokerAt, t.broker.name = r.part(namePart), r.ref.Name
			if r.ref.Namespace != "" {
				t.broker.namespace = r.ref.Namespace
			}
		},
		"subscriber": func(v value) { t.Subscriber = *d.destination(v, nil) },
		"delivery":   func(v value) { t.Delivery = d.delivery(v) },
		"filter": func(v value) {
			if len(spec.All) == 0 {
				filterAt = v
			}
			v.object(fields{"attributes": func(v value) { spec.Attributes = v.stringMap() }})
		},
		"filters": func(v value) {
			v.list(func(item value) { spec.All = append(spec.All, filterSpec(item)) })
			if len(spec.All) > 0 {
				filterAt = v
			}
		},
	}, "subscriber")
	if len(spec.All) > 0 {
		spec.Attributes = nil // spec.filters overrides spec.filter
	}
	if !d.broken {
		var err error
		if t.filter, err = filter.New(t.join.Filter(spec)); err != nil {
			root.at("spec.filters").problem("%v", err)
		}
		for _, doubt := range spec.Doubts() {
			d.load.set.NeverMatch = append(d.load.set.NeverMatch, &Problem{
				File: d.file, Line: filterAt.line, Field: filterAt.path, Message: "no event can match a part of the filter: " + doubt,
			})
		}
	}
	d.load.checks = append(d.load.checks, func(ix *index) {
		if _, there := ix.referents[t.broker]; !there {
			brokerAt.problem("no %s is declared in these files; declare it%s", t.broker, ix.near(t.broker))
		}
	})
	d.useBroker(brokerAt, t.broker)
	d.placeStep(t.Name, root)
	d.load.set.triggers = append(d.load.set.triggers, t)
}

// defaultBroker is the Broker that needs no declaration. Clusters often create it for each namespace, so projects leave it out.
const defaultBroker = "default"

// defaultBrokerUse is a place in the files that names a namespace's default Broker.
type defaultBrokerUse struct {
	key objectKey
	at  value
}

func (d *document) useBroker(at value, key objectKey) {
	if key.name == defaultBroker {
		d.load.defaults = append(d.load.defaults, defaultBrokerUse{key, at})
	}
}

// implyBrokers adds each default Broker that the files use and do not declare.
func (l *loading) implyBrokers() {
	for _, use := range l.defaults {
		if _, declared := l.declared[use.key]; declared {
			continue
		}
		l.declared[use.key] = use.at
		l.set.brokers = append(l.set.brokers, &sequence.Broker{Namespace: use.key.namespace, Name: defaultBroker})
		use.at.doc.pass(use.at, "%s is implied, as no file declares it; a cluster must have it", use.key)
		var object yaml.Node
		if l.keep != nil && object.Encode(map[string]any{
			"apiVersion": sequence.EventingVersion, "kind": sequence.BrokerKind,
			"metadata": map[string]string{"namespace": use.key.namespace, "name": defaultBroker},
		}) == nil {
			l.keep(&object)
		}
	}
}

// ordering reads a Trigger's delivery ordering from its annotations.
func (d *document) ordering() string {
	if at, ok := d.meta.annotationAt[orderingAnnotation]; ok {
		return at.oneOf(sequence.Unordered, sequence.PerKey)
	}
	if at, ok := d.meta.annotationAt[kafkaOrderingAnnotation]; ok {
		switch strings.ToLower(d.meta.annotations[kafkaOrderingAnnotation]) { // Knative ignores the letter case
		case "ordered":
			return sequence.PerKey
		case "unordered":
		default:
			at.oneOf("ordered", "unordered")
			return ""
		}
	}
	if name, warning := trap.OrderIgnored(d.meta.annotations); name != "" {
		d.meta.annotationAt[name].slip(warning)
	}
	return ""
}

// filterSpec reads one filter expression, which may use only one operator.
func filterSpec(v value) filter.Spec {
	var s filter.Spec
	var said []string
	one := func(name string, read func(value)) func(value) {
		return func(v value) {
			said = append(said, name)
			read(v)
		}
	}
	attribute := func(to *map[string]string) func(value) {
		return func(v value) {
			if *to = v.stringMap(); len(*to) == 0 {
				v.problem("want the name of an attribute and its value")
			}
		}
	}
	list := func(to *[]filter.Spec) func(value) {
		return func(v value) { v.nonEmptyList(func(item value) { *to = append(*to, filterSpec(item)) }) }
	}
	v.object(fields{
		"exact":  one("exact", attribute(&s.Exact)),
		"prefix": one("prefix", attribute(&s.Prefix)),
		"suffix": one("suffix", attribute(&s.Suffix)),
		"all":    one("all", list(&s.All)),
		"any":    one("any", list(&s.Any)),
		"not": one("not", func(v value) {
			inner := filterSpec(v)
			s.Not = &inner
		}),
		"cesql": one("cesql", func(v value) {
			s.CESQL = v.word("an expression")
			if _, err := filter.New(filter.Spec{CESQL: s.CESQL}); err != nil {
				v.problem("%v", err)
			}
		}),
	})
	if len(said) > 1 {
		v.problem("has %s: want one of them in each filter", strings.Join(said, " and "))
	}
	return s
}

// expandBrokers returns the channels and Subscriptions that Brokers and Triggers are made of.
func (s *Set) expandBrokers() (channels []sequence.Channel, subs []sequence.Subscription) {
	brokers := make(map[objectKey]*sequence.Broker, len(s.brokers))
	for _, b := range s.brokers {
		brokers[objectKey{sequence.BrokerKind, b.Namespace, b.Name}] = b
		c, sub := b.Expand()
		channels, subs = append(channels, c), append(subs, sub)
	}
	for _, t := range s.triggers {
		if b := brokers[t.broker]; b != nil { // a missing Broker is reported by decodeTrigger
			c, sub := t.Expand(b)
			channels, subs = append(channels, c), append(subs, sub)
		}
	}
	return channels, subs
}
