package dispatcherstatus

import (
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/internal/stream"
)

// Path is the status endpoint on a dispatcher's admin server.
const Path = "/rollcall"

// Limits on the number of channels in a status request, and on the sizes of the request and its response.
const (
	MaxChannels    = 1000
	maxCallBytes   = 1 << 20
	maxAnswerBytes = 64 << 20
)

// Call is a request for the status of channels, each given as "namespace/name".
type Call struct {
	Channels []string `json:"channels"`
	// Load also requests the replica's load.
	Load bool `json:"load,omitempty"`
	// Waiting also requests the number of unacked events (Load.Waiting). That is a cluster-wide total, so asking one replica is enough.
	Waiting bool `json:"waiting,omitempty"`
	// Secrets asks whether a workflow may read these Secrets. If it is set, Channels must list only that workflow's channel.
	Secrets []string `json:"secrets,omitempty"`
}

// Answer is a replica's report of its state.
type Answer struct {
	// Epoch is the version of the replica's routing table, or 0 if it has none yet. Observed is the oldest version still in use.
	Epoch    uint64 `json:"epoch"`
	Observed uint64 `json:"observed"`
	// ObservedOf maps each requested channel to the oldest table version that may still route an event to it. Older releases omit it.
	ObservedOf map[string]uint64 `json:"observedOf,omitempty"`
	// Channels holds the requested channels that are in the current table.
	Channels map[string]Channel `json:"channels"`
	// Backends maps the ID of each backend that the replica needs to its error, or to "" if the backend works.
	Backends map[string]string `json:"backends,omitempty"`
	// Storing lists the IDs of the payload stores that the replica may write to.
	Storing []string `json:"storing,omitempty"`
	// Partitions is true if the replica supports partitioned logs. Older releases omit it.
	Partitions bool `json:"partitions,omitempty"`
	// EarlySteps is true if this replica supports early steps: other replicas may start an event's steps before the event is stored. Older
	// releases omit it.
	EarlySteps bool `json:"earlySteps,omitempty"`
	// Workflows is true if the replica can run workflows. Older releases omit it.
	Workflows bool `json:"workflows,omitempty"`
	// Webhooks is true if the replica verifies webhook signatures and supports schedule.after. Older releases omit it.
	Webhooks bool `json:"webhooks,omitempty"`
	// TaskLabels is true if the replica accepts labels on a workflow's tasks. Older releases omit it.
	TaskLabels bool `json:"taskLabels,omitempty"`
	// Streams is true if the replica can run sources and sinks. Older releases omit it.
	Streams bool `json:"streams,omitempty"`
	// NotBesideFormer is the reason why an older release cannot run alongside the replica, or "" if it can. Releases that predate
	// the field omit it.
	NotBesideFormer *string `json:"notBesideFormer,omitempty"`
	// Circles lists the Triggers whose replies currently form a cycle, keyed by their Broker's channel.
	Circles map[string][]string `json:"circles,omitempty"`
	// LimitsNotKept warns of steps whose limit on concurrent calls per pod cannot be enforced. It is keyed by channel.
	LimitsNotKept map[string][]string `json:"limitsNotKept,omitempty"`
	// Secrets says whether the workflow may read each requested Secret: "" if so, or else instructions for granting access. A Secret is
	// omitted if the replica cannot tell.
	Secrets map[string]string `json:"secrets,omitempty"`
	// Load is set if the call requested it. Older releases omit it.
	Load *Load `json:"load,omitempty"`
}

// Load describes how busy a replica is.
type Load struct {
	// Began is when the replica started. The numbers below count from then on.
	Began time.Time `json:"began"`
	// Processor is the CPU time that the replica has used, summed over all cores.
	Processor time.Duration `json:"processorNs"`
	// Ended counts the records that the replica has finished processing.
	Ended float64 `json:"ended"`
	// InFlight is the number of records that the replica is processing.
	InFlight int `json:"inFlight"`
	// Places is how close the replica's busiest step is to its concurrency limit, from 0 to 1.
	Places float64 `json:"places"`
	// Waiting is the number of unacked events across all replicas. It is negative if unknown or not requested.
	Waiting int64 `json:"waiting"`
}

// Place names the backends that a log is on. See swapbackend.Place.
type Place struct {
	Home   string   `json:"home"`
	Next   string   `json:"next,omitempty"`
	Former []string `json:"former,omitempty"`
}

// Equal reports whether p and q are the same placement.
func (p Place) Equal(q Place) bool {
	return p.Home == q.Home && p.Next == q.Next && slices.Equal(p.Former, q.Former)
}

// Moving reports whether the log is moving between backends.
func (p Place) Moving() bool { return p.Next != "" || len(p.Former) > 0 }

// Channel is the state of a channel in a replica's routing table.
type Channel struct {
	// UID distinguishes the channel from a recreated one with the same name.
	UID string `json:"uid"`
	// Draining is true if the channel no longer accepts events from outside.
	Draining bool `json:"draining,omitempty"`
	// Changed is the version (epoch) of the routing table in which Draining or the set of subscriptions last changed.
	Changed uint64 `json:"changed"`
	// Subscriptions is keyed by subscription UID.
	Subscriptions map[string]Subscription `json:"subscriptions"`
	// Shared is true if the replica does not delete payloads right after delivery, because another consumer group may need them.
	Shared bool `json:"shared,omitempty"`
	// Place names the backends that store the channel's log. Joined is true once the replica has fully switched to them: it receives from
	// all of them, and has finished the publishes that began before the switch.
	Place  Place `json:"place,omitzero"`
	Joined bool  `json:"joined,omitempty"`
	// Stream is set on the channel of a sink, and of a source that this replica reads.
	Stream *stream.Status `json:"stream,omitempty"`
}

// Subscription is the state of a subscription in a replica's table.
type Subscription struct {
	// Generation is the generation of the subscription's Kubernetes object that the replica has applied.
	Generation int64 `json:"generation"`
	// Error is why records cannot be received just now, "" if they can.
	Error string `json:"error,omitempty"`
}

func (a *Answer) observed(channel string) uint64 {
	if epoch, ok := a.ObservedOf[channel]; ok {
		return epoch
	}
	return a.Observed
}

// Knows reports whether the channel is in the replica's table.
func (a *Answer) Knows(channel, uid string) bool {
	c, ok := a.Channels[channel]
	return ok && c.UID == uid
}

// Has returns "" if the subscription is active on the replica at the given generation or later, or else the reason why not. It does not
// count as active while events from before the channel's last change are still in flight, because those could bypass it.
func (a *Answer) Has(channel, uid, subscription string, generation int64) (why string) {
	c, ok := a.Channels[channel]
	switch s, has := c.Subscriptions[subscription]; {
	case !ok || c.UID != uid:
		return "does not know the channel yet"
	case !has || s.Generation < generation:
		return "does not know the subscription yet"
	case a.observed(channel) < c.Changed:
		return "has events under way that began before it was there"
	default:
		return s.Error
	}
}

// Closed reports whether the replica has stopped accepting outside events for the channel, and has none still in flight.
func (a *Answer) Closed(channel, uid string) bool {
	c, ok := a.Channels[channel]
	if !ok || c.UID != uid {
		return a.observed(channel) == a.Epoch
	}
	return c.Draining && a.observed(channel) >= c.Changed
}

// Without reports whether the replica has stopped using the subscription, or the whole channel if subscription is "".
func (a *Answer) Without(channel, uid, subscription string) bool {
	c, ok := a.Channels[channel]
	if !ok || c.UID != uid {
		return a.observed(channel) == a.Epoch
	}
	if _, has := c.Subscriptions[subscription]; has || subscription == "" {
		return false
	}
	return a.observed(channel) >= c.Changed
}

// Shares reports whether the replica has stopped deleting the channel's payloads right after delivery. Only then may another consumer
// group be added.
func (a *Answer) Shares(channel, uid string) bool {
	c, ok := a.Channels[channel]
	return !ok || c.UID != uid || c.Shared
}

// At returns "" if the replica has switched the channel's log to the backends in p, or else the reason why not.
func (a *Answer) At(channel, uid string, p Place) (why string) {
	c, ok := a.Channels[channel]
	switch {
	case !ok || c.UID != uid:
		return "" // the replica does not use this log at all
	case !c.Place.Equal(p):
		return a.cannot(p, "has yet to learn where the log is")
	case !c.Joined:
		return a.cannot(p, "has yet to join the log where it is to go")
	}
	return ""
}

// cannot explains why the replica has not switched to the backends in p. It returns a backend's error if there is one, or else fallback.
func (a *Answer) cannot(p Place, fallback string) string {
	for _, id := range append([]string{p.Home, p.Next}, p.Former...) {
		if err := a.Backends[id]; err != "" {
			return a.Uses(id)
		}
	}
	return fallback
}

// Uses returns why the replica does not use a backend, or "" if it does.
func (a *Answer) Uses(id string) (why string) {
	err, known := a.Backends[id]
	switch {
	case !known:
		return "has yet to open backend " + id
	case err != "":
		return fmt.Sprintf("cannot use backend %s: %s", id, err)
	}
	return ""
}

// Stores reports whether the replica may still write to a payload store.
func (a *Answer) Stores(id string) bool { return slices.Contains(a.Storing, id) }
