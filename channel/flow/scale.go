package flow

import "github.com/sidestep-dev/sidestep/channel/egress"

// MinWakeShare limits pre-warming: a scaled-to-zero step or revision is started early only if at least this fraction of events reaches it.
const MinWakeShare = 0.05

// Scale says which revisions of a Knative Service have pods. It omits revisions with less than MinWakeShare of the traffic.
type Scale struct {
	// Host is the Service's full host name. StandIn, if set, is the host of another Knative Service that runs a copy of this one, and gets
	// its events.
	Host, StandIn string
	// Awake and Asleep count the revisions with and without a ready pod.
	Awake, Asleep int
	// NoWake is set if the Service must not be woken.
	NoWake bool
	// Activators returns a Knative activator for each revision that has scaled to zero. The list is empty if calls to host go through the
	// gateway. This field may be nil.
	Activators func(host string) []egress.Activator
}
