package manifest

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Set is the result of Load. All its objects are valid and all references resolve. It is immutable.
type Set struct {
	// Config is the ConfigMap config-sidestep, or the defaults.
	Config Config
	// Files are the files that were read, in that order.
	Files []string
	// Notices lists non-fatal findings, such as the parts of the files that were ignored.
	Notices Problems
	// NeverMatch are the parts of Triggers' filters that no event can match.
	NeverMatch Problems

	sequences     []*sequence.Sequence
	parallels     []*sequence.Parallel
	workflows     []*workflowFile
	sources       []*streamObject
	sinks         []*streamObject
	brokers       []*sequence.Broker
	triggers      []*trigger
	channels      []*sequence.Channel
	subscriptions []*sequence.Subscription
	services      map[objectKey]service
	pods          []LocalPod
	// stepsAt has the source position of each subscription's step, keyed by "namespace/name".
	stepsAt map[string]Problem
	// misplaced has the warnings about Sidestep annotations on objects that do not support them.
	misplaced Problems
	// unaddressed has the warnings about cluster names without an address, LocalPod steps without their own address, and unused
	// entries of Loader.Services.
	unaddressed Problems
	// captured makes a step that has no address in the files fall back to its in-cluster address. See LoadCapture and ParseWorkflow.
	captured bool
}

// service is a decoded Service. broken is set if a problem with it has already been reported.
type service struct {
	address string
	broken  bool
	// more has the Service's addresses after the first. external is set if the address comes from spec.externalName. byURL is set if calls
	// must go to the Service's URL, and not directly to its pods.
	more            []string
	external, byURL bool
	// knative is set for a Knative Service. A ref to a v1 Service of the same name then resolves to it too.
	knative bool
	// apart is set by sidestep.dev/colocate: "false", which forbids calling the Service through a sidecar.
	apart       bool
	annotations tables.Annotations
}

func newSet() *Set {
	return &Set{Config: defaultConfig(), services: make(map[objectKey]service), stepsAt: make(map[string]Problem)}
}

// expand returns every channel and Subscription, whether declared directly or generated for a flow.
func (s *Set) expand() ([]sequence.Channel, []sequence.Subscription) {
	var channels []sequence.Channel
	var subs []sequence.Subscription
	for _, c := range s.channels {
		channels = append(channels, *c)
	}
	for _, sub := range s.subscriptions {
		subs = append(subs, *sub)
	}
	for _, q := range s.sequences {
		cs, ss := q.Expand()
		channels, subs = append(channels, cs...), append(subs, ss...)
	}
	for _, p := range s.parallels {
		cs, ss := p.Expand()
		channels, subs = append(channels, cs...), append(subs, ss...)
	}
	for _, w := range s.workflows {
		c, sub := w.expand()
		channels, subs = append(channels, c), append(subs, sub)
	}
	for _, o := range slices.Concat(s.sources, s.sinks) {
		c, sub := o.expand()
		channels, subs = append(channels, c), append(subs, sub)
	}
	cs, ss := s.expandBrokers()
	return append(channels, cs...), append(subs, ss...)
}

// checkClashes reports objects that declare or generate a channel or Subscription of the same name.
func (l *loading) checkClashes() {
	owners := make(map[objectKey]objectKey)
	claim := func(owner objectKey, channels []sequence.Channel, subs []sequence.Subscription) {
		if _, named := l.declared[owner]; !named {
			return
		}
		keys := make([]objectKey, 0, len(channels)+len(subs))
		for i := range channels {
			keys = append(keys, objectKey{"channel", channels[i].Namespace, channels[i].Name})
		}
		for i := range subs {
			keys = append(keys, objectKey{sequence.SubscriptionKind, subs[i].Namespace, subs[i].Name})
		}
		i := slices.IndexFunc(keys, func(k objectKey) bool { _, taken := owners[k]; return taken })
		if at := l.declared[owner]; i >= 0 && owners[keys[i]] != owner {
			first := l.declared[owners[keys[i]]]
			at.problem("%s is already there: by the %s at %s:%d", keys[i], owners[keys[i]].kind, first.doc.file, first.line)
			return
		}
		for _, k := range keys {
			owners[k] = owner
		}
	}
	for _, c := range l.set.channels {
		claim(objectKey{c.Kind, c.Namespace, c.Name}, []sequence.Channel{*c}, nil)
	}
	for _, s := range l.set.subscriptions {
		claim(objectKey{sequence.SubscriptionKind, s.Namespace, s.Name}, nil, []sequence.Subscription{*s})
	}
	for _, q := range l.set.sequences {
		cs, ss := q.Expand()
		claim(objectKey{sequence.SequenceKind, q.Namespace, q.Name}, cs, ss)
	}
	for _, p := range l.set.parallels {
		cs, ss := p.Expand()
		claim(objectKey{sequence.ParallelKind, p.Namespace, p.Name}, cs, ss)
	}
	for _, w := range l.set.workflows {
		c, sub := w.expand()
		claim(objectKey{WorkflowKind, w.Namespace, w.Name}, []sequence.Channel{c}, []sequence.Subscription{sub})
	}
	for _, o := range slices.Concat(l.set.sources, l.set.sinks) {
		c, sub := o.expand()
		claim(o.key, []sequence.Channel{c}, []sequence.Subscription{sub})
	}
	for _, b := range l.set.brokers {
		c, _ := b.Expand()
		claim(objectKey{sequence.BrokerKind, b.Namespace, b.Name}, []sequence.Channel{c}, nil)
	}
	for _, t := range l.set.triggers {
		c, _ := t.Expand(new(sequence.Broker))
		claim(objectKey{sequence.TriggerKind, t.Namespace, t.Name}, []sequence.Channel{c}, nil)
	}
}

// String returns a summary such as "2 sequences, 1 service".
func (s *Set) String() string {
	var counts []string
	for _, c := range []struct {
		n          int
		one, other string
	}{
		{len(s.sequences), "sequence", "sequences"},
		{len(s.parallels), "parallel", "parallels"},
		{len(s.workflows), "workflow", "workflows"},
		{len(s.brokers), "broker", "brokers"},
		{len(s.triggers), "trigger", "triggers"},
		{len(s.sources), "source", "sources"},
		{len(s.sinks), "sink", "sinks"},
		{len(s.channels), "channel", "channels"},
		{len(s.subscriptions), "subscription", "subscriptions"},
		{len(s.services), "service", "services"},
	} {
		switch c.n {
		case 0:
		case 1:
			counts = append(counts, "1 "+c.one)
		default:
			counts = append(counts, fmt.Sprint(c.n, " ", c.other))
		}
	}
	if len(counts) == 0 {
		return "no flows"
	}
	return strings.Join(counts, ", ")
}
