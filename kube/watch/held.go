package watch

import (
	"net/url"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence"
)

// When a Sequence or Parallel is deleted, the controller moves its undelivered events to one temporary channel per step. In the table,
// these channels replace the deleted ones, so that the events can still finish the flow:
//
//	removed-1f (from greet-kn-sequence-0)  --reply to greet-kn-sequence-1-->  removed-a4 (from greet-kn-sequence-1)

// heldPosition identifies a subscription of a deleted flow by name. A UID would not do, because it changes if the flow is recreated.
type heldPosition struct{ namespace, subscription string }

// replaceDeleted lets a deleted flow's leftover events run through its remaining steps. Each step's events have been moved to a temporary
// channel. replaceDeleted chains these channels, so that each step replies to the next step's temporary channel. The argument maps the
// temporary channels to their table entries, which have one subscription each.
func (b *builder) replaceDeleted(built map[*v1alpha1.SidestepChannel]*flow.Channel) {
	newest := make(map[heldPosition]*v1alpha1.SidestepChannel)
	for c, out := range built {
		if !c.DeletionTimestamp.IsZero() || b.byKey[Key(c.Namespace, heldFrom(c))] != nil {
			continue
		}
		if name := out.Subscriptions[0].Name; sequence.PartOf(heldFrom(c), name).Flow != "" {
			at := heldPosition{c.Namespace, name}
			if other := newest[at]; other == nil || older(other, c) == other {
				newest[at] = c
			}
		}
	}
	for _, c := range newest {
		built[c].Draining = true
		s := built[c].Subscriptions[0]
		s.Part = flow.Part(sequence.PartOf(heldFrom(c), s.Name))
	}
	for c, out := range built {
		s := out.Subscriptions[0]
		if s.Reply == nil {
			continue
		}
		// The step still replies to the next step's channel, which was deleted with the flow. Send the replies to the temporary channel
		// that replaces it. We look that up by the next step's name, which is the same as the name of its deleted channel.
		next := adminapi.NextChannel(heldFrom(c), s.Name)
		if to := newest[heldPosition{c.Namespace, next}]; to != nil && b.isAddressOf(s.Reply.Target.URL, c.Namespace, next) {
			s.Reply = &flow.Destination{Channel: Key(to.Namespace, to.Name)}
		}
	}
}

func heldFrom(c *v1alpha1.SidestepChannel) string { return c.Annotations[adminapi.RemovedAnnotation] }

// isAddressOf reports whether address points to the named channel, which need not exist.
func (b *builder) isAddressOf(address, namespace, name string) bool {
	u, err := url.Parse(address)
	return err == nil && (u.Hostname() == sequence.Host(namespace, name, b.ClusterDomain) ||
		u.Hostname() == b.Dispatcher && u.Path == "/"+Key(namespace, name))
}
