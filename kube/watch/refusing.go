package watch

import (
	"cmp"
	"log/slog"
	"slices"

	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
	"github.com/sidestep-dev/sidestep/sequence"
)

// lacksGroup reports whether a channel is meant to deliver its events, but its log has no group to keep them yet.
// Knative gives a flow its address before its Subscriptions are ready, and a step's Service may come much later.
// Any other channel without subscriptions drops its events, as Knative's channels do.
func lacksGroup(c *v1alpha1.SidestepChannel) bool {
	for i := range c.Status.Positions {
		if c.Status.Positions[i].Delivered() {
			return false
		}
	}
	if _, kind := sequence.OwnerOf(c.Name); kind == sequence.SequenceKind || kind == sequence.ParallelKind || c.Spec.Workflow != nil {
		return true
	}
	return slices.ContainsFunc(c.Spec.Consumers(), func(s eventingduckv1.SubscriberSpec) bool { return CheckSubscriber(c, &s) == nil })
}

// channelOrStandIn is channel, but after a panic it returns a channel that refuses events and delivers none: its stored
// events wait, and all other channels go on.
func (b *builder) channelOrStandIn(c *v1alpha1.SidestepChannel) (out *channel.Channel, entry dispatcherstatus.Entry) {
	var own []*channel.Subscription
	if c.Spec.Trigger != nil { // without its subscription, the Broker would pass over the Trigger's events
		for i := range c.Status.Positions {
			if uid := c.Status.Positions[i].Subscriber.UID; uid != "" && b.byUID[uid] == c && own == nil {
				own = append(own, &channel.Subscription{UID: string(uid), Namespace: c.Namespace, Paused: true})
			}
		}
	}
	key := Key(c.Namespace, c.Name)
	err := panics.Contain(cmp.Or(b.logger, slog.Default()), func() error {
		out, entry = b.channel(c)
		return nil
	}, "channel", key)
	if err == nil {
		return out, entry
	}
	b.problems = append(b.problems, Problem{key, "channel/" + key, err})
	out = &channel.Channel{
		Namespace: c.Namespace, Name: c.Name, Refuses: err.Error(), Subscriptions: own,
		Shared: true, Draining: !c.DeletionTimestamp.IsZero(), Closed: isClosed(c),
	}
	if host := sequence.Host(c.Namespace, c.Name, b.ClusterDomain); b.byHost[host] == c {
		out.Hosts = []string{host}
	}
	if c.Spec.Trigger != nil {
		out.Trigger = new(channel.Trigger)
	}
	return out, dispatcherstatus.Entry{UID: string(c.UID), Draining: out.Draining, Shared: true}
}
