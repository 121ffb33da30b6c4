package standalone

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
	"github.com/sidestep-dev/sidestep/sequence"
)

// identify gives each subscription in the table the UID that names its consumer group. A removed subscription keeps its UID while it has
// events, so adding it back resumes their delivery. (If the events were already moved to a log of their own, it gets a new UID instead.)
// A subscription of the same name on another channel gets a different UID:
//
//	the files put subscription s on channel c   s gets UID 1; suppose that 3 events stay undelivered
//	an edit removes c, and puts s on channel d  s gets UID 2
//	the edit is undone                          s has UID 1 again, and receives the 3 events
func (s *state) identify(want *channel.Table) *channel.Table {
	known, wanted := byLog(&s.Table), byLog(want)
	taken := make(map[string]string) // subscription UID -> its channel, for channels that are not in want
	held := make(map[string]string)  // UID of a removed, stopped subscription -> its channel, for channels in want
	for _, c := range s.Table.Channels {
		log := c.Log().Name
		for _, sub := range c.Subscriptions {
			if wanted[log] == nil {
				taken[sub.UID] = log
			} else if s.isHeld(sub.UID) {
				held[sub.UID] = log
			}
		}
	}
	out := &channel.Table{Channels: slices.Clone(want.Channels)}
	for i, c := range out.Channels {
		for n, sub := range c.Subscriptions {
			uid := s.position(known[c.Log().Name], c, sub, taken, held)
			if uid == sub.UID {
				continue
			}
			if out.Channels[i] == want.Channels[i] {
				out.Channels[i] = clone(c)
			}
			now := *sub
			now.UID = uid
			out.Channels[i].Subscriptions[n] = &now
			s.UIDs[uidKey(kindIn(c), sub.Namespace, sub.Name)] = uid
		}
	}
	return out
}

// position picks the UID that names sub's consumer group. If the previous version of the channel had this subscription, its old UID is
// reused. A new subscription gets sub.UID. If a removed subscription still uses that UID, position generates another.
func (s *state) position(was, c *channel.Channel, sub *channel.Subscription, taken, held map[string]string) string {
	if was != nil {
		for _, old := range was.Subscriptions {
			if old.Namespace == sub.Namespace && old.Name == sub.Name && taken[old.UID] == "" {
				return old.UID
			}
		}
	}
	uid := sub.UID
	for n := 1; taken[uid] != "" || held[uid] != ""; n++ {
		uid = s.newUID(fmt.Sprintf("%s@%s#%d", uidKey(kindIn(c), sub.Namespace, sub.Name), c.Log().Name, n))
	}
	return uid
}

// kindIn returns the kind of object that declares c's subscriptions: Broker, Trigger or Subscription.
func kindIn(c *channel.Channel) string {
	switch {
	case c.Broker:
		return sequence.BrokerKind
	case c.Trigger != nil:
		return sequence.TriggerKind
	}
	return sequence.SubscriptionKind
}

func uidKey(kind, namespace, name string) string { return kind + "/" + namespace + "/" + name }

// newUID generates a UID for an object. Processes that share a signing key derive the same UID.
func (s *state) newUID(key string) string {
	if s.shared == nil {
		return uuid.NewString()
	}
	seed := s.shared[0].Bytes
	for _, k := range s.shared {
		if k.Role == signing.Names {
			seed = k.Bytes
		}
	}
	return uuid.NewHash(sha256.New(), uuid.Nil, append(append([]byte("uid\x00"), seed...), key...), 8).String()
}
