package channellog

import (
	"slices"

	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// Finalizer blocks the deletion of a channel until its log has been deleted.
const Finalizer = "messaging.sidestep.dev/log"

// OldestAnnotation is set on a channel that takes over a removed subscription's events. It says when the oldest of them was originally
// stored. The moved copies look newer than they are, so without it the payload sweeper would delete their payloads.
const OldestAnnotation = "sidestep.dev/oldest"

// IsHeld reports whether c is a temporary channel that keeps a removed subscription's events.
func IsHeld(c *v1alpha1.SidestepChannel) bool { return c.Annotations[adminapi.RemovedAnnotation] != "" }

// PlaceOf converts the log placement in a channel's status to swapbackend's type.
func PlaceOf(p *v1alpha1.Place, ordered bool) swapbackend.Place {
	return swapbackend.Place{
		Home: p.Home, Next: p.Next, Former: p.Former, Ordered: ordered, Partitions: p.Partitions, Growing: p.Growing,
	}
}

// NameOf returns a subscription's name, or its UID if it has no name.
func NameOf(s *eventingduckv1.SubscriberSpec) string {
	if s.Name != nil && *s.Name != "" {
		return *s.Name
	}
	return string(s.UID)
}

// Owns reports whether a consumer group belongs to one of the positions.
func Owns(ps []v1alpha1.Position, group string) bool {
	return slices.ContainsFunc(ps, func(p v1alpha1.Position) bool { return p.GroupName() == group })
}

// GroupsOf returns all groups of a channel's log.
func GroupsOf(c *v1alpha1.SidestepChannel) []channel.Group {
	groups := make([]channel.Group, 0, len(c.Status.Positions))
	for i := range c.Status.Positions {
		groups = append(groups, PartitionsOf(c, c.Status.Positions[i].GroupName())...)
	}
	return groups
}

// PartitionsOf returns a subscription's group in each partition of a channel's log.
func PartitionsOf(c *v1alpha1.SidestepChannel, uid string) []channel.Group {
	return PartitionsAt(c.Status.Place, c.Namespace+"/"+c.Name, uid)
}

// PartitionsAt is like PartitionsOf, for a log that may have no channel. p may be nil.
func PartitionsAt(p *v1alpha1.Place, log, uid string) []channel.Group {
	n := 1
	if p != nil {
		n = max(n, p.Partitions, p.Growing)
	}
	groups := make([]channel.Group, n)
	for i := range groups {
		groups[i] = channel.Group{Log: backend.Partition(log, i), UID: uid}
	}
	return groups
}
