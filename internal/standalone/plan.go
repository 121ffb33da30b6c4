package standalone

import (
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/remover"
)

// plan builds the next table from the table that the files declare. It adds back the removed channels and subscriptions, so that they can
// drain, and sets their deadlines. After the deadline, remaining events are kept but not delivered. A channel whose flow still exists
// drains without a time limit. plan modifies nothing but s.Deadlines.
func (s *state) plan(want *channel.Table, now time.Time, drain time.Duration) (*channel.Table, error) {
	if err := s.checkMoves(want); err != nil {
		return nil, err
	}
	next := new(channel.Table)
	known, wanted := byLog(&s.Table), byLog(want)
	for _, c := range want.Channels {
		log := c.Log().Name
		delete(s.Deadlines, log)
		old := known[log]
		if old != nil && old.Ordered != c.Ordered {
			return nil, fmt.Errorf("channel %s: spec.ordering cannot change while the channel exists; "+
				"remove the channel, wait until it is drained, and add it again (events that cannot be delivered wait for it: "+
				"--discard-removed drops them)", log)
		}
		if old != nil && old.IsSource() && c.IsSource() && !old.Draining {
			if was, is := old.Subscriptions[0].Source, c.Subscriptions[0].Source; was.ConsumerGroup != is.ConsumerGroup && was.Group() != is.Group() {
				return nil, fmt.Errorf("source %s/%s: spec.consumerGroup cannot change from %s, as records would be skipped or repeated; "+
					"to read as another group, give the source another name too", is.Namespace, is.Name, was.Group())
			}
		}
		next.Channels = append(next.Channels, s.joined(c, old, now, drain))
	}
	living := remover.FlowsOf(want)
	for _, old := range s.Table.Channels {
		log := old.Log().Name
		if wanted[log] != nil {
			continue
		}
		if again := revivedLeftovers(old, want); again != nil {
			s.Deadlines[log] = untilEmpty
			next.Channels = append(next.Channels, again)
			continue
		}
		if s.Deadlines[log].Equal(untilEmpty) {
			delete(s.Deadlines, log)
		}
		s.setDeadline(log, now, drain)
		if living.Lives(log) && !s.lacksAddresses(old) {
			s.Deadlines[log] = untilEmpty
		}
		gone := clone(old)
		gone.Draining = true
		next.Channels = append(next.Channels, gone)
	}
	s.unapplied.remember(&s.Table, next)
	return next, nil
}

// lacksAddresses reports whether c is a removed channel that cannot deliver, because it was restored from the broker's copy of the state.
// That copy omits the addresses of steps.
func (s *state) lacksAddresses(c *channel.Channel) bool {
	return s.isHeld(c.Log().Name) && slices.ContainsFunc(c.Subscriptions, func(sub *channel.Subscription) bool {
		return s.isHeld(sub.UID) && s.isAdopted(c, sub)
	})
}

// sharing returns an interim table to apply before new subscriptions are created, or nil if there are none. It is the last table, with
// Shared set on each channel that gains a subscription. Otherwise a delivery could delete a payload that the new subscription needs.
func sharing(last, next *channel.Table) *channel.Table {
	wanted := byLog(next)
	out, any := &channel.Table{Held: last.Held}, false
	for _, old := range last.Channels {
		c := wanted[old.Log().Name]
		if c != nil && slices.ContainsFunc(c.Subscriptions, func(s *channel.Subscription) bool { return !has(old, s.UID) }) {
			old, any = clone(old), true
			old.Shared = true
		}
		out.Channels = append(out.Channels, old)
	}
	if !any {
		return nil
	}
	return out
}

// checkMoves returns an error if a subscription would switch channels, because a subscription is a position in one particular
// log. Knative rejects such a change, too.
func (s *state) checkMoves(want *channel.Table) error {
	at := make(map[string]string) // subscription UID -> channel
	for _, c := range want.Channels {
		for _, sub := range c.Subscriptions {
			at[sub.UID] = c.Log().Name
		}
	}
	for _, old := range s.Table.Channels {
		log := old.Log().Name
		for _, sub := range old.Subscriptions {
			if now, wanted := at[sub.UID]; wanted && now != log {
				return fmt.Errorf("subscription %s/%s: spec.channel cannot change, from %s to %s, while the subscription exists; "+
					"remove the subscription, wait until it is drained, and add it again", sub.Namespace, sub.Name, log, now)
			}
		}
	}
	return nil
}

// joined returns a copy of c, plus the subscriptions that only its old version has. Those were removed, so each gets a drain deadline.
func (s *state) joined(c, old *channel.Channel, now time.Time, drain time.Duration) *channel.Channel {
	c = clone(c)
	for _, sub := range c.Subscriptions {
		delete(s.Deadlines, sub.UID)
	}
	if old == nil {
		return c
	}
	if c.IsWorkflow() && old.IsWorkflow() {
		sub := *c.Subscriptions[0]
		sub.Workflow, c.Subscriptions[0] = sub.Workflow.Replacing(old.Subscriptions[0].Workflow, now), &sub
	}
	for _, sub := range old.Subscriptions {
		if !has(c, sub.UID) {
			s.setDeadline(sub.UID, now, drain)
			c.Subscriptions = append(c.Subscriptions, sub)
		}
	}
	return c
}

func (s *state) setDeadline(key string, now time.Time, drain time.Duration) {
	if _, set := s.Deadlines[key]; !set {
		s.Deadlines[key] = now.Add(drain)
	}
}

func byLog(t *channel.Table) map[string]*channel.Channel {
	channels := make(map[string]*channel.Channel, len(t.Channels))
	for _, c := range t.Channels {
		channels[c.Log().Name] = c
	}
	return channels
}

func (s *state) channel(log string) *channel.Channel {
	for _, c := range s.Table.Channels {
		if c.Log().Name == log {
			return c
		}
	}
	return nil
}

// removal is a channel, or a single subscription, that is no longer in the files but has not been deleted from the backend yet.
type removal struct {
	channel *channel.Channel
	sub     *channel.Subscription // nil if the whole channel was removed
	until   time.Time
}

func (r removal) state() remover.State {
	if r.until.Equal(forever) {
		return remover.Held
	}
	return remover.Draining
}

func (r removal) String() string {
	sub := r.sub
	if _, leftovers := leftoversFrom(r.channel); leftovers {
		sub = r.channel.Subscriptions[0]
	}
	if sub == nil {
		return "channel " + r.channel.Log().Name
	}
	return "subscription " + sub.FullName()
}

// key returns r's key in state.Deadlines.
func (r removal) key() string {
	if r.sub == nil {
		return r.channel.Log().Name
	}
	return r.sub.UID
}

// groups returns the removed subscription, or all subscriptions of the removed channel. They must drain before r is deleted.
func (r removal) groups() []*channel.Subscription {
	if r.sub != nil {
		return []*channel.Subscription{r.sub}
	}
	return r.channel.Subscriptions
}

// removals lists the removed channels and subscriptions that are not deleted yet.
func (s *state) removals() []removal {
	var out []removal
	for _, c := range s.Table.Channels {
		if until, draining := s.Deadlines[c.Log().Name]; draining {
			out = append(out, removal{channel: c, until: until})
			continue
		}
		for _, sub := range c.Subscriptions {
			if until, draining := s.Deadlines[sub.UID]; draining {
				out = append(out, removal{channel: c, sub: sub, until: until})
			}
		}
	}
	return out
}

// without returns a copy of the table without the given channels and subscriptions.
func (s *state) without(removals ...removal) *channel.Table {
	gone := make(map[*channel.Channel][]*channel.Subscription, len(removals)) // a nil value stands for the whole channel
	for _, r := range removals {
		if r.sub == nil {
			gone[r.channel] = nil
		} else {
			gone[r.channel] = append(gone[r.channel], r.sub)
		}
	}
	next := new(channel.Table)
	for _, c := range s.Table.Channels {
		subs, any := gone[c]
		if any && subs == nil {
			continue
		}
		if any {
			c = clone(c)
			c.Subscriptions = slices.DeleteFunc(c.Subscriptions, func(sub *channel.Subscription) bool { return slices.Contains(subs, sub) })
		}
		next.Channels = append(next.Channels, c)
	}
	return next
}

// done erases from the state the channels and subscriptions that have been deleted from the backend.
func (s *state) done(removals ...removal) {
	s.Table = *s.without(removals...)
	uids := make(map[string]bool)
	for _, r := range removals {
		delete(s.Deadlines, r.key())
		for _, sub := range r.groups() {
			// Also delete each subscription's deadline, which it may have in addition to its channel's.
			delete(s.Deadlines, sub.UID)
			uids[sub.UID] = true
		}
		if r.sub == nil {
			delete(s.Places, r.channel.Log().Name)
			delete(s.Since, r.channel.Log().Name)
		}
	}
	s.forget(uids)
	s.forgetPauses()
}

// clone copies c and its list of subscriptions. Use it before changing a channel, because an applied table must not be modified.
func clone(c *channel.Channel) *channel.Channel {
	d := *c
	d.Subscriptions = slices.Clone(c.Subscriptions)
	return &d
}

func has(c *channel.Channel, uid string) bool {
	return slices.ContainsFunc(c.Subscriptions, func(s *channel.Subscription) bool { return s.UID == uid })
}
