package dispatcherstatus

import (
	"fmt"
	"slices"
	"time"
)

// Path of the endpoint on a dispatcher's admin server.
const Path = "/rollcall"

// Limits on the exchange: the channels in a call, and the sizes of a call and an answer.
const (
	MaxChannels    = 1000
	maxCallBytes   = 1 << 20
	maxAnswerBytes = 64 << 20
)

// Call asks after channels, by "namespace/name".
type Call struct {
	Channels []string `json:"channels"`
	// Load asks how much the replica has to do, too.
	Load bool `json:"load,omitempty"`
	// Waiting asks how many events wait, with Load. All replicas would tell the same.
	Waiting bool `json:"waiting,omitempty"`
	// Secrets asks whether these are granted to the workflow of the only channel.
	Secrets []string `json:"secrets,omitempty"`
}

// Answer is a replica's report of its state.
type Answer struct {
	// Epoch is the current table's epoch, 0 before the first; Observed is the oldest that anything in
	// the replica still works from.
	Epoch    uint64 `json:"epoch"`
	Observed uint64 `json:"observed"`
	// ObservedOf is Observed for each channel that was asked after: the oldest table by which
	// something may still reach it. Older releases leave it out.
	ObservedOf map[string]uint64 `json:"observedOf,omitempty"`
	// Channels that were asked after and that are in the current table.
	Channels map[string]Channel `json:"channels"`
	// Backends that the replica wants to use, by their IDs: why it cannot, "" if it
	// does.
	Backends map[string]string `json:"backends,omitempty"`
	// Storing are the ids of the payload stores that it may write to.
	Storing []string `json:"storing,omitempty"`
	// Partitions: the replica knows logs in several partitions. Older releases leave it out.
	Partitions bool `json:"partitions,omitempty"`
	// EarlySteps: the replica can handle the record of an event that another replica has begun with.
	// Older releases leave it out.
	EarlySteps bool `json:"earlySteps,omitempty"`
	// Workflows: the replica runs the channels of workflows. Older releases leave it out.
	Workflows bool `json:"workflows,omitempty"`
	// Webhooks: the replica checks the signatures of webhooks, and follows schedule.after. Older releases leave it out.
	Webhooks bool `json:"webhooks,omitempty"`
	// NotBesideFormer is why programs of an older release cannot run beside the replica, "" if
	// they can. Releases that know nothing of it leave it out.
	NotBesideFormer *string `json:"notBesideFormer,omitempty"`
	// Circles are the Triggers that answer each other in a circle just now, by the channel of their Broker.
	Circles map[string][]string `json:"circles,omitempty"`
	// Secrets that were asked after: what would grant each, or "". Those of which the replica knows nothing are left out.
	Secrets map[string]string `json:"secrets,omitempty"`
	// Load is there if it was asked for. Releases that know nothing of it leave it out.
	Load *Load `json:"load,omitempty"`
}

// Load is how much a replica has to do.
type Load struct {
	// Began is when the replica started. The numbers below count from then on.
	Began time.Time `json:"began"`
	// Processor is the time that it has used, of all cores together.
	Processor time.Duration `json:"processorNs"`
	// Ended are the records that it has settled.
	Ended float64 `json:"ended"`
	// InFlight are the records that it has under way.
	InFlight int `json:"inFlight"`
	// Places is the used share of the window of the replica's busiest step, from 0 to 1.
	Places float64 `json:"places"`
	// Waiting are the events that all replicas together have yet to settle; negative if that is not
	// known, or was not asked for.
	Waiting int64 `json:"waiting"`
}

// Place is where a log is: see swapbackend.Place.
type Place struct {
	Home   string   `json:"home"`
	Next   string   `json:"next,omitempty"`
	Former []string `json:"former,omitempty"`
}

// Equal reports whether both are the same.
func (p Place) Equal(q Place) bool {
	return p.Home == q.Home && p.Next == q.Next && slices.Equal(p.Former, q.Former)
}

// Moving reports whether a move is under way.
func (p Place) Moving() bool { return p.Next != "" || len(p.Former) > 0 }

// Channel as it is in a replica's table.
type Channel struct {
	// UID of the object: one of the same name made anew is another channel.
	UID string `json:"uid"`
	// Draining: it takes nothing from outside any more.
	Draining bool `json:"draining,omitempty"`
	// Changed is the first epoch of a table in which it was Draining, or not, and
	// had exactly these Subscriptions.
	Changed uint64 `json:"changed"`
	// Subscriptions by their UID.
	Subscriptions map[string]Subscription `json:"subscriptions"`
	// Shared: no payload is deleted early, see channel.Channel.
	Shared bool `json:"shared,omitempty"`
	// Place of the log, and whether the replica is there in full: it receives from all of
	// it, and nobody publishes by a former one.
	Place  Place `json:"place,omitzero"`
	Joined bool  `json:"joined,omitempty"`
}

// Subscription as it is in a replica's table.
type Subscription struct {
	// Generation of the object that the table was made from.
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

// Knows reports whether the replica resolves the channel.
func (a *Answer) Knows(channel, uid string) bool {
	c, ok := a.Channels[channel]
	return ok && c.UID == uid
}

// Has returns "" if the replica delivers to a subscription, of this generation or a later one, and
// nothing in it reaches the channel any more by a table in which that had other subscriptions.
// Otherwise it returns the reason.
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

// Closed reports whether the replica accepts no more events for the channel from outside, and
// has none under way that it accepted before.
func (a *Answer) Closed(channel, uid string) bool {
	c, ok := a.Channels[channel]
	if !ok || c.UID != uid {
		return a.observed(channel) == a.Epoch
	}
	return c.Draining && a.observed(channel) >= c.Changed
}

// Without reports whether nothing in the replica works with the subscription any more, or with
// the channel if subscription is "".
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

// Shares reports whether the replica has stopped deleting payloads of the channel early, so
// that another group may be made.
func (a *Answer) Shares(channel, uid string) bool {
	c, ok := a.Channels[channel]
	return !ok || c.UID != uid || c.Shared
}

// At returns "" if the replica publishes to and receives from exactly the backends in a log's
// place. Otherwise it returns the reason.
func (a *Answer) At(channel, uid string, p Place) (why string) {
	c, ok := a.Channels[channel]
	switch {
	case !ok || c.UID != uid:
		return "" // it neither publishes nor receives
	case !c.Place.Equal(p):
		return a.cannot(p, "has yet to learn where the log is")
	case !c.Joined:
		return a.cannot(p, "has yet to join the log where it is to go")
	}
	return ""
}

// cannot returns why a backend of a place cannot be used, or otherwise if all can.
func (a *Answer) cannot(p Place, otherwise string) string {
	for _, id := range append([]string{p.Home, p.Next}, p.Former...) {
		if err := a.Backends[id]; err != "" {
			return a.Uses(id)
		}
	}
	return otherwise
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
