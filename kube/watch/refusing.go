package watch

import (
	"cmp"
	"log/slog"
	"slices"
	"strconv"

	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
	"github.com/sidestep-dev/sidestep/sequence"
)

// lacksGroup reports whether a channel expects a subscriber but has no consumer group yet. The channel must then reject events, or they
// would be lost. This happens because Knative publishes a flow's address before its Subscriptions are ready. A plain channel with no
// subscribers is different: it accepts events and drops them, as in Knative.
func lacksGroup(c *v1alpha1.SidestepChannel) bool {
	for i := range c.Status.Positions {
		if c.Status.Positions[i].Delivered() {
			return false
		}
	}
	if _, kind := sequence.OwnerOf(c.Name); kind == sequence.SequenceKind || kind == sequence.ParallelKind || c.Spec.Workflow != nil || c.Spec.Stream != nil {
		return true
	}
	return slices.ContainsFunc(c.Spec.Consumers(), func(s eventingduckv1.SubscriberSpec) bool { return CheckSubscriber(c, &s) == nil })
}

// branchesOf returns the branch indexes of each Parallel, keyed by its first channel. It looks at channels rather than Subscriptions,
// because Knative creates all of a Parallel's channels first.
func branchesOf(channels []*v1alpha1.SidestepChannel) map[string][]int {
	all := make(map[string][]int)
	for _, c := range channels {
		part := sequence.PartOf(c.Name, c.Name)
		if part.Parallel && c.DeletionTimestamp.IsZero() && !isClosed(c) && !c.Status.GetCondition(v1alpha1.ConditionBranchSubscribed).IsFalse() {
			key := Key(c.Namespace, part.Flow)
			all[key] = append(all[key], part.Number)
		}
	}
	return all
}

// lackingFilter checks that every branch of a Parallel has a consumer group on c, the Parallel's first channel. A branch without a group
// would miss new events. It returns the name of the first such branch's filter Subscription, or "".
func (b *builder) lackingFilter(c *v1alpha1.SidestepChannel) string {
	lacking := slices.Clone(b.branches[Key(c.Namespace, c.Name)])
	for i := 0; i < len(c.Status.Positions) && len(lacking) > 0; i++ {
		p := &c.Status.Positions[i]
		name := Current(c, p).Name
		if name == nil {
			return "" // assume that no filter is missing: an unnamed subscriber could belong to any branch
		}
		if part := sequence.PartOf(c.Name, *name); part.Filter && p.Delivered() {
			lacking = slices.DeleteFunc(lacking, func(number int) bool { return number == part.Number })
		}
	}
	if len(lacking) == 0 {
		return ""
	}
	return c.Name + "-filter-" + strconv.Itoa(slices.Min(lacking))
}

// channelOrStandIn calls b.channel. If that panics, it returns a placeholder that neither accepts nor delivers events, so that
// the stored events wait and other channels keep working.
func (b *builder) channelOrStandIn(c *v1alpha1.SidestepChannel) (out *flow.Channel, entry dispatcherstatus.Entry) {
	var own []*flow.Subscription
	if c.Spec.Trigger != nil { // give the placeholder a paused subscription, or the Broker would skip this Trigger's events
		for i := range c.Status.Positions {
			if uid := c.Status.Positions[i].GroupName(); uid != "" && b.byUID[uid] == c && own == nil {
				own = append(own, &flow.Subscription{UID: uid, Namespace: c.Namespace, Paused: true})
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
	out = &flow.Channel{
		Namespace: c.Namespace, Name: c.Name, Refuses: err.Error(), Subscriptions: own,
		Shared: true, Draining: !c.DeletionTimestamp.IsZero(), Closed: isClosed(c),
	}
	if host := sequence.Host(c.Namespace, c.Name, b.ClusterDomain); b.byHost[host] == c {
		out.Hosts = []string{host}
	}
	if c.Spec.Trigger != nil {
		out.Trigger = new(flow.Trigger)
	}
	return out, dispatcherstatus.Entry{UID: string(c.UID), Draining: out.Draining, Shared: true}
}
