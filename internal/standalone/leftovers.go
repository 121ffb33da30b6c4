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

// A channel that stays goes on taking events, and its log keeps each of them for every group that
// there is. So a subscription that was removed from it cannot keep its group there: its remaining
// events, its leftovers, move to a log of its own, and the group goes.
//
//	fan (branches x, y)  --y is removed, and its step is down-->  fan (x)
//	                                                              fan/<UID of y>: y's events, held
//	                     --y is named again------------------->   fan (x, y), and fan/<UID of y>
//	                                                              until that is empty
//
// In the table such a log is a channel with a slash in its name, which no object has.

// untilEmpty is the deadline of the leftovers of a subscription that is back, and of a channel that a living flow
// has lost.
var untilEmpty = forever.AddDate(-1, 0, 0)

// leftoversOf returns the channel for the leftovers of a subscription of c. The subscription keeps
// its UID, as the progress headers of its events contain it.
func leftoversOf(c *channel.Channel, sub *channel.Subscription) *channel.Channel {
	return &channel.Channel{
		Namespace: c.Namespace, Name: c.Name + "/" + sub.UID, URL: c.URL, Ordered: c.Ordered, Draining: true,
		// Its events may share their payloads with other subscriptions' events.
		Shared: true, Subscriptions: []*channel.Subscription{sub}, Replicas: c.Replicas, Retention: c.Retention,
	}
}

// getsLeftovers reports whether more events are to move to a channel of leftovers, by the table t.
func (s *state) getsLeftovers(t *channel.Table, leftovers *channel.Channel) bool {
	from, is := leftoversFrom(leftovers)
	return is && slices.ContainsFunc(t.Channels, func(c *channel.Channel) bool {
		uid := leftovers.Subscriptions[0].UID
		return c.Log().Name == from && has(c, uid) && s.isHeld(uid)
	})
}

// leftoversFrom returns the name of the channel that c has leftovers of, false if it has none.
func leftoversFrom(c *channel.Channel) (string, bool) {
	name, _, ok := strings.Cut(c.Name, "/")
	return c.Namespace + "/" + name, ok
}

// back returns c, a channel of leftovers, as the subscription that is named again wants it; nil if
// it is not named.
func back(c *channel.Channel, want *channel.Table) *channel.Channel {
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

// makeLeftovers makes the log that a subscription's records are to go to. moved brings them there.
func (l *reconciler) makeLeftovers(ctx context.Context, r removal) error {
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

// moved reports whether the records of a held subscription are in the log of its leftovers, and has them
// moved there. It is called again and again.
func (l *reconciler) moved(ctx context.Context, r removal) (all bool) {
	done := l.moves[r.key()]
	if done == nil {
		done = make(chan bool, 1)
		l.moves[r.key()] = done
		l.running.Go(func() { done <- l.move(ctx, r) })
	}
	select {
	case all = <-done:
		delete(l.moves, r.key()) // a failed move begins anew
	default:
	}
	return all
}

func (l *reconciler) move(ctx context.Context, r removal) (all bool) {
	from, to := r.channel.Log(), leftoversOf(r.channel, r.sub)
	// A former process may have ended before anything was there: a group that got nothing may be gone.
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
