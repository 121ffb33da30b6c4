package standalone

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A subscription may still have undelivered events, called leftovers, when it is removed from a channel. We cannot just keep its consumer
// group, because every new event of the channel would pile up in it. So we move the leftovers to a log of their own, and delete the group.
//
//	at first                              the channel "fan" has the subscriptions x and y
//	y is removed while its step is down   y's events move to the log "fan/<UID of y>", and wait there
//	y is added again                      y gets new events from "fan", and its old events from that log until it is empty
//
// The table lists such a log as a channel named CHANNEL/UID. That cannot clash with a user's channel, whose name has no slash.

// untilEmpty is a special deadline that means "drain until empty". It is used for the old events of a subscription that was
// removed and added again, and for a channel that was removed from a flow that still exists.
var untilEmpty = forever.AddDate(-1, 0, 0)

// leftoversOf returns the channel that stores sub's undelivered events after sub is removed from c. The subscription keeps its UID,
// because the events' headers record their progress under that UID.
func leftoversOf(c *channel.Channel, sub *channel.Subscription) *channel.Channel {
	return &channel.Channel{
		Namespace: c.Namespace, Name: c.Name + "/" + sub.UID, URL: c.URL, Ordered: c.Ordered, Draining: true,
		// Other subscriptions may need the same payloads as these events. Shared keeps a delivery from deleting them.
		Shared: true, Subscriptions: []*channel.Subscription{sub}, Replicas: c.Replicas, Retention: c.Retention,
	}
}

// getsLeftovers reports whether the given channel is still being filled with the undelivered events of a removed subscription.
func (s *state) getsLeftovers(t *channel.Table, leftovers *channel.Channel) bool {
	from, is := leftoversFrom(leftovers)
	return is && slices.ContainsFunc(t.Channels, func(c *channel.Channel) bool {
		uid := leftovers.Subscriptions[0].UID
		return c.Log().Name == from && has(c, uid) && s.isHeld(uid)
	})
}

// leftoversFrom reports whether c stores the undelivered events of a removed subscription, and returns the channel they came from.
func leftoversFrom(c *channel.Channel) (string, bool) {
	name, _, ok := strings.Cut(c.Name, "/")
	return c.Namespace + "/" + name, ok
}

// revivedLeftovers handles a subscription that was removed and then added again. If c stores that subscription's old events, it returns a
// copy of c that delivers them with the new settings. For any other channel it returns nil.
func revivedLeftovers(c *channel.Channel, want *channel.Table) *channel.Channel {
	from, leftovers := leftoversFrom(c)
	if !leftovers {
		return nil
	}
	was := c.Subscriptions[0]
	for _, w := range want.Channels {
		if w.Log().Name != from {
			continue
		}
		for _, sub := range w.Subscriptions {
			if sub.Namespace == was.Namespace && sub.Name == was.Name {
				now := *sub
				now.UID = was.UID
				c = clone(c)
				c.Subscriptions[0] = &now
				return c
			}
		}
	}
	return nil
}

// createLeftovers creates an empty log for the remaining records of a removed subscription. reconciler.moved fills it later.
func (l *reconciler) createLeftovers(ctx context.Context, r removal) error {
	to := leftoversOf(r.channel, r.sub)
	if l.state.channel(to.Log().Name) != nil {
		return nil
	}
	oldest, err := l.oldestOf(ctx, groupsOf(r.channel.Log().Name, r.groups()), nil)
	if err != nil {
		return err
	}
	if l.state.Since == nil {
		l.state.Since = make(map[string]time.Time)
	}
	l.state.Since[to.Log().Name] = oldest
	return l.add(ctx, to, forever)
}

// moved reports whether a removed subscription's undelivered events have all been moved to a log of their own. It does not block: the
// first call starts the move, and later calls check on it.
func (l *reconciler) moved(ctx context.Context, r removal) (all bool) {
	done := l.moves[r.key()]
	if done == nil {
		done = make(chan bool, 1)
		l.moves[r.key()] = done
		l.running.Go(func() { done <- l.move(ctx, r) })
	}
	select {
	case all = <-done:
		delete(l.moves, r.key()) // if the move failed, the next call restarts it
	default:
	}
	return all
}

func (l *reconciler) move(ctx context.Context, r removal) (all bool) {
	from, to := r.channel.Log(), leftoversOf(r.channel, r.sub)
	// Create the target log and group if they are missing. A group that never received a record can be lost in a restart.
	err := l.ensureChannel(ctx, to)
	if err == nil {
		err = (&records.Move{
			From: records.Group{Log: from.Name, Name: r.sub.UID, Ordered: from.Ordered, Partitions: r.channel.Partitions},
			To:   records.Group{Log: to.Log().Name, Name: r.sub.UID}, Growing: true,
		}).Run(ctx, l.backend)
	}
	if err != nil && ctx.Err() == nil {
		l.logger.Error("moving the events of a subscription that was removed to a log of their own; trying again", "what", r.String(), "error", err)
		sleep.For(ctx, time.Second)
	}
	return err == nil
}
