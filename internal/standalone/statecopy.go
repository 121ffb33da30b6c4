package standalone

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"maps"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
)

// stateCopy is the part of the state that a process needs to take over another process's logs: which group belongs to which
// subscription. It omits keys and step addresses, because other clients can read the broker's logs.
type stateCopy struct {
	Version int `json:"version"`
	// Process names the process that wrote the copy.
	Process string               `json:"process"`
	UIDs    map[string]string    `json:"uids"`
	Table   channel.Table        `json:"table"`
	Since   map[string]time.Time `json:"since,omitempty"`
	Paused  map[string]time.Time `json:"paused,omitempty"`

	damaged int // number of invalid entries that decodeCopy dropped
}

// copyFor returns a copy of the state, with the given process as its author. The caller holds the reconciler's lock.
func (s *state) copyFor(process string) *stateCopy {
	c := &stateCopy{Version: stateVersion, Process: process, UIDs: maps.Clone(s.UIDs), Since: maps.Clone(s.Since), Paused: maps.Clone(s.Paused)}
	for _, from := range s.Table.Channels {
		c.Table.Channels = append(c.Table.Channels, outline(from))
	}
	return c
}

// outline returns a channel with only the fields that belong in a stateCopy.
func outline(from *channel.Channel) *channel.Channel {
	to := &channel.Channel{
		Namespace: from.Namespace, Name: from.Name, Ordered: from.Ordered, Partitions: from.Partitions,
		Broker: from.Broker, Replicas: from.Replicas, Retention: from.Retention,
	}
	for _, sub := range from.Subscriptions {
		to.Subscriptions = append(to.Subscriptions, &channel.Subscription{UID: sub.UID, Namespace: sub.Namespace, Name: sub.Name})
	}
	return to
}

func (s *state) takeOver(c *stateCopy, from *stateLogRef) error {
	s.adopt(c)
	s.StateLog = from
	return s.save()
}

// adopt replaces the state with a copy from the broker. Its channels keep their events, but stay stopped until the files declare them.
func (s *state) adopt(c *stateCopy) {
	s.UIDs, s.Table, s.Since, s.Paused = c.UIDs, c.Table, c.Since, c.Paused
	if s.UIDs == nil {
		s.UIDs = make(map[string]string)
	}
	s.Deadlines = make(map[string]time.Time)
	for _, c := range s.Table.Channels {
		c.Draining = true
		s.Deadlines[c.Log().Name] = forever
		for _, sub := range c.Subscriptions {
			s.Deadlines[sub.UID] = forever
		}
	}
}

// isAdopted reports whether sub was restored from the broker's copy of the state, and is not declared in the files. The copy has no
// destinations, so sub cannot deliver.
func (s *state) isAdopted(c *channel.Channel, sub *channel.Subscription) bool {
	if c.Broker { // A Broker's subscription never has an address. Recognise it by the deadline that state.adopt sets.
		return s.isHeld(sub.UID)
	}
	return sub.Subscriber == nil && sub.Reply == nil && sub.Calls == "" && sub.Workflow == nil && sub.Builtin == ""
}

// stateLog returns the name of the log that stores the state copy on the given backend, or "" if there is none.
func (l *reconciler) stateLog(home string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if ref := l.state.StateLog; ref != nil && ref.Home == home {
		return ref.Name
	}
	return ""
}

// copyState returns a snapshot of the state for publishing to the given log, and the state's revision number. Pass that number as last
// next time: the snapshot is nil if the state has not been saved since.
func (l *reconciler) copyState(to *stateLogRef, process string, last int64) (c *stateCopy, saved int64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state.StateLog == nil || *l.state.StateLog != *to {
		l.state.StateLog = to
		if err := l.state.save(); err != nil {
			return nil, 0, err
		}
	}
	if l.state.saved == last {
		return nil, last, nil
	}
	return l.state.copyFor(process), l.state.saved, nil
}

// rename gives all subscriptions different UIDs, and so different consumer groups. To take over another process's groups, pass its state
// copy and the log that the copy came from. To start over with new groups, pass an empty copy and nil.
func (l *reconciler) rename(ctx context.Context, c *stateCopy, in *stateLogRef) error {
	l.mu.Lock()
	was := *l.state
	named := new(channel.Table)
	for _, c := range was.Table.Channels {
		if _, removed := was.Deadlines[c.Log().Name]; !removed {
			named.Channels = append(named.Channels, c)
		}
	}
	if in != nil {
		c.complete(was.UIDs)
	}
	l.state.adopt(c)
	l.state.Paused, l.state.StateLog = was.Paused, in
	l.mu.Unlock()
	err := l.apply(ctx, 0, func(uid func(kind, namespace, name string) string) (*channel.Table, error) {
		renamed := new(channel.Table)
		for _, c := range named.Channels {
			to := clone(c)
			to.Subscriptions = nil
			for _, sub := range c.Subscriptions {
				if _, removed := was.Deadlines[sub.UID]; !removed {
					now := *sub
					now.UID = uid(kindIn(c), sub.Namespace, sub.Name)
					to.Subscriptions = append(to.Subscriptions, &now)
				}
			}
			renamed.Channels = append(renamed.Channels, to)
		}
		return renamed, nil
	})
	if err != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.state.UIDs, l.state.Table, l.state.Deadlines, l.state.Since, l.state.StateLog = was.UIDs, was.Table, was.Deadlines, was.Since, was.StateLog
	}
	return err
}

// complete repairs a damaged copy of the state by filling in missing UIDs from uids. A UID names a consumer group, so losing it would
// strand the group's events.
func (c *stateCopy) complete(uids map[string]string) {
	all := maps.Clone(uids)
	maps.Copy(all, c.UIDs)
	c.UIDs = all
	c.dropDamaged()
}

// names reports whether the copy contains any channel of t.
func (c *stateCopy) names(t *channel.Table) bool {
	known := byLog(&c.Table)
	for _, wanted := range t.Channels {
		if known[wanted.Log().Name] != nil {
			return true
		}
	}
	return false
}

func (c *stateCopy) encode() ([]byte, error) {
	var out bytes.Buffer
	packed := gzip.NewWriter(&out)
	if err := json.NewEncoder(packed).Encode(c); err != nil {
		return nil, err
	}
	if err := packed.Close(); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}
