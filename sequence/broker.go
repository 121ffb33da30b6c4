package sequence

import "time"

// Broker is an eventing.knative.dev/v1 Broker.
type Broker struct {
	Namespace, Name string
	// ShortCircuit is one of the ShortCircuit constants or "" for the default.
	ShortCircuit string
	// Deduplicate and History are as in ChannelSpec.
	Deduplicate time.Duration
	History     History
	// Delivery applies to Triggers that have none of their own.
	Delivery *Delivery
}

// Trigger is an eventing.knative.dev/v1 Trigger, without its filter.
type Trigger struct {
	Namespace, Name string
	// Ordering is Unordered, PerKey or "" for the default.
	Ordering   string
	Subscriber Destination
	Delivery   *Delivery
}

// Expand returns the Broker's channel and that channel's only Subscription. An event that matches several Triggers is stored once, in this
// channel, and the Subscription hands it to each of them.
func (b *Broker) Expand() (Channel, Subscription) {
	c := Channel{
		APIVersion: SidestepVersion, Kind: SidestepKind, Namespace: b.Namespace, Name: b.ChannelName(),
		Spec: ChannelSpec{ShortCircuit: b.ShortCircuit, Deduplicate: b.Deduplicate, History: b.History},
	}
	return c, Subscription{Namespace: b.Namespace, Name: b.Name, Channel: c.localRef()}
}

// Expand returns the Trigger's channel and that channel's only Subscription. The channel receives b's matching events. The
// Subscription calls the subscriber and sends the replies back to b.
func (t *Trigger) Expand(b *Broker) (Channel, Subscription) {
	c := Channel{
		APIVersion: SidestepVersion, Kind: SidestepKind, Namespace: t.Namespace, Name: t.ChannelName(),
		Spec: ChannelSpec{Ordering: t.Ordering, ShortCircuit: b.ShortCircuit, Delivery: b.Delivery},
	}
	return c, Subscription{
		Namespace: t.Namespace, Name: t.Name, Channel: c.localRef(),
		Subscriber: &t.Subscriber, Delivery: t.Delivery,
		Reply: &Destination{Ref: &Ref{
			APIVersion: SidestepVersion, Kind: SidestepKind, Namespace: b.Namespace, Name: b.ChannelName(),
		}},
	}
}

// localRef returns the Ref by which a Subscription names its channel.
func (c *Channel) localRef() Ref { return Ref{APIVersion: c.APIVersion, Kind: c.Kind, Name: c.Name} }
