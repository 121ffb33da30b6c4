package manifest

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
	"github.com/sidestep-dev/sidestep/sequence"
)

// TableOptions supplies the addresses of a Table's channels and the UIDs of its Subscriptions.
type TableOptions struct {
	// BaseURL is the URL of ingress, without a path; channels are beneath it as /NAMESPACE/NAME. ""
	// means http://127.0.0.1:8080.
	BaseURL string
	// ClusterDomain is the suffix of the channels' host names; "" means cluster.local.
	ClusterDomain string
	// UID returns the UID of a Subscription, Broker or Trigger, and is required. A Subscription's progress through the log is stored under
	// its UID. The caller must therefore persist the UIDs, so that they never change.
	UID func(kind, namespace, name string) string
}

const defaultBaseHost = "127.0.0.1:8080"

// base returns the base URL, or the default if it is not valid.
func (o TableOptions) base() *url.URL {
	if u, why := parseURL(o.BaseURL); why == "" {
		return u
	}
	return &url.URL{Scheme: "http", Host: defaultBaseHost}
}

func (o TableOptions) validate() error {
	if o.UID == nil {
		return errors.New("no UID function")
	}
	if o.BaseURL == "" {
		return nil
	}
	u, why := parseURL(o.BaseURL)
	if why == "" && u.Path != "" && u.Path != "/" {
		why = "has a path"
	}
	if why != "" {
		return fmt.Errorf("base URL %q: %s", o.BaseURL, why)
	}
	return nil
}

// Address is where events for an object are posted.
type Address struct {
	Kind, Namespace, Name string
	URL                   string
}

// Table builds the table of all channels and their Subscriptions, sorted by name. It also returns the addresses of the declared
// Sequences, Parallels, workflows, Brokers, Channels, SidestepChannels and sinks, sorted by kind in that order and then by namespace and
// name. Each call returns a new table, which the caller owns.
func (s *Set) Table(o TableOptions) (*flow.Table, []Address, error) {
	if err := o.validate(); err != nil {
		return nil, nil, fmt.Errorf("make table: %w", err)
	}
	b := tableBuilder{set: s, options: o, index: s.index(o), services: s.ServiceNames()}
	b.build = tables.Builder{
		ClusterDomain: o.ClusterDomain, ShortCircuit: s.Config.Dispatch.ShortCircuit.Or(flow.Always),
		MaxBacklog: s.Config.Dispatch.MaxBacklog, Retry: s.Config.Dispatch.Retries(), NoAnswers: s.Config.Dispatch.NoAnswers,
	}
	channels, subs := s.expand()
	slices.SortFunc(channels, func(x, y sequence.Channel) int {
		return cmp.Or(cmp.Compare(x.Namespace, y.Namespace), cmp.Compare(x.Name, y.Name))
	})
	slices.SortFunc(subs, func(x, y sequence.Subscription) int {
		return cmp.Or(cmp.Compare(x.Namespace, y.Namespace), cmp.Compare(x.Name, y.Name))
	})
	t := &flow.Table{}
	byLog := make(map[string]*flow.Channel, len(channels))
	for i := range channels {
		c := b.build.Channel(&channels[i])
		c.URL = b.url(c.Namespace, c.Name)
		byLog[c.Namespace+"/"+c.Name] = c
		t.Channels = append(t.Channels, c)
	}
	b.route(byLog)
	for i := range subs {
		sub := &subs[i]
		log := cmp.Or(b.index.find(sub.Channel, sub.Namespace).channel, sub.Namespace+"/"+sub.Channel.Name) // the index hides the channels of sources and sinks
		out, err := b.subscription(sub, log)
		if err != nil {
			return nil, nil, fmt.Errorf("make table: subscription %s/%s: %w", sub.Namespace, sub.Name, err)
		}
		byLog[log].Subscriptions = append(byLog[log].Subscriptions, out)
	}
	if err := b.addWorkflows(byLog); err != nil {
		return nil, nil, err
	}
	b.addStreams(byLog)
	return t, b.addresses(), nil
}

type tableBuilder struct {
	set     *Set
	options TableOptions
	index   *index
	build   tables.Builder
	// kinds maps the channel of each Broker and Trigger to that object's kind.
	kinds map[string]string
	// services holds the result of Set.ServiceNames.
	services map[string]string
}

// route connects Triggers to their Brokers in the table. It flags each Broker's channel, and copies each Trigger's settings to its channel.
func (b *tableBuilder) route(channels map[string]*flow.Channel) {
	b.kinds = make(map[string]string)
	for _, one := range b.set.brokers {
		log := one.Namespace + "/" + one.ChannelName()
		channels[log].Broker, b.kinds[log] = true, sequence.BrokerKind
	}
	for _, t := range b.set.triggers {
		log := t.Namespace + "/" + t.ChannelName()
		c := channels[log]
		c.Trigger, b.kinds[log] = &flow.Trigger{Broker: b.index.referents[t.broker].channel, Filter: t.filter}, sequence.TriggerKind
		c.Join = t.join
		c.Hosts = nil // a Trigger's channel accepts no events from outside
	}
}

// url returns the address of a channel.
func (b *tableBuilder) url(namespace, name string) string {
	u := b.index.base
	return u.Scheme + "://" + u.Host + "/" + namespace + "/" + name
}

func (b *tableBuilder) subscription(s *sequence.Subscription, log string) (*flow.Subscription, error) {
	c := b.index.channels[log]
	if c == nil {
		return nil, fmt.Errorf("no channel %q", s.Channel.Name)
	}
	in := &tables.Subscription{
		UID:      b.options.UID(cmp.Or(b.kinds[log], sequence.SubscriptionKind), s.Namespace, s.Name),
		Name:     s.Name,
		Delivery: sequence.Deliveries(s.Delivery, c.Spec.Delivery),
	}
	if in.UID == "" {
		return nil, errors.New("has no UID")
	}
	var err error
	if in.Delivery != nil {
		if in.DeadLetter, err = b.destination(in.Delivery.DeadLetterSink, s.Namespace); err != nil {
			return nil, fmt.Errorf("dead letter sink: %w", err)
		}
	}
	if in.Subscriber, err = b.destination(s.Subscriber, s.Namespace); err != nil {
		return nil, fmt.Errorf("subscriber: %w", err)
	}
	if in.Reply, err = b.destination(s.Reply, s.Namespace); err != nil {
		return nil, fmt.Errorf("reply: %w", err)
	}
	if in.Subscriber != nil {
		in.Step = b.index.step(s.Subscriber, s.Namespace)
		in.Step.Name, in.Step.SharesHost = b.stepName(s, log, in.Subscriber.Target.Display())
	}
	if in.Reply != nil {
		in.OfReply = b.index.step(s.Reply, s.Namespace).Annotations
	}
	if in.DeadLetter != nil {
		in.OfDeadLetter = b.index.step(in.Delivery.DeadLetterSink, s.Namespace).Annotations
	}
	if s.Delivery == nil {
		if in.Inherits = tables.FromChannel; b.kinds[log] == sequence.TriggerKind {
			in.Inherits = tables.FromBroker
		}
	}
	return b.build.Subscription(c, in), nil
}

func (b *tableBuilder) destination(d *sequence.Destination, namespace string) (*flow.Destination, error) {
	if d == nil {
		return nil, nil
	}
	out, why := b.index.resolve(d, namespace)
	if why != nil {
		return nil, why
	}
	return &out, nil
}

func (b *tableBuilder) addresses() []Address {
	var as []Address
	sortFrom := func(from int) {
		slices.SortFunc(as[from:], func(x, y Address) int {
			return cmp.Or(cmp.Compare(x.Namespace, y.Namespace), cmp.Compare(x.Name, y.Name))
		})
	}
	for _, q := range b.set.sequences {
		as = append(as, Address{sequence.SequenceKind, q.Namespace, q.Name, b.url(q.Namespace, q.ChannelName(0))})
	}
	sortFrom(0)
	from := len(as)
	for _, p := range b.set.parallels {
		as = append(as, Address{sequence.ParallelKind, p.Namespace, p.Name, b.url(p.Namespace, p.ChannelName())})
	}
	sortFrom(from)
	from = len(as)
	for _, w := range b.set.workflows {
		as = append(as, Address{WorkflowKind, w.Namespace, w.Name, b.url(w.Namespace, w.Name)})
	}
	sortFrom(from)
	from = len(as)
	for _, one := range b.set.brokers {
		as = append(as, Address{sequence.BrokerKind, one.Namespace, one.Name, b.url(one.Namespace, one.ChannelName())})
	}
	sortFrom(from)
	for _, kind := range []string{sequence.ChannelKind, sequence.SidestepKind} {
		from = len(as)
		for _, c := range b.set.channels {
			if c.Kind == kind {
				as = append(as, Address{kind, c.Namespace, c.Name, b.url(c.Namespace, c.Name)})
			}
		}
		sortFrom(from)
	}
	from = len(as)
	for _, o := range b.set.sinks {
		as = append(as, Address{o.key.kind, o.key.namespace, o.key.name, b.url(o.key.namespace, o.channel)})
	}
	sortFrom(from)
	return as
}
