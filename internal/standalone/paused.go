package standalone

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	flows "github.com/sidestep-dev/sidestep/channel/flow"
)

// The state lists paused subscriptions by name. A pause therefore survives edits of the files. If a subscription was removed and added
// again, the pause also applies to its old events. Names in a Sequence or Parallel contain the step number, so reordering steps changes
// their names; followPauses handles that.

// pause pauses or resumes subscriptions. The change survives a restart.
func (l *reconciler) pause(_ context.Context, subscriptions []string, paused bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := maps.Clone(l.state.Paused)
	if l.state.Paused == nil {
		l.state.Paused = make(map[string]time.Time)
	}
	for _, name := range subscriptions {
		if _, is := l.state.Paused[name]; !paused {
			delete(l.state.Paused, name)
		} else if !is {
			l.state.Paused[name] = time.Now()
		}
	}
	l.state.followPauses(&l.state.Table) // Unpause the subscriptions that their flow no longer has.
	err := l.state.save()
	if err == nil {
		_, err = l.dispatcher.Apply(l.state.served(&l.state.Table))
	}
	if err != nil {
		l.state.Paused = before
		return err
	}
	if paused {
		l.logger.Info("paused: their events wait until they are resumed", "subscriptions", subscriptions)
	} else {
		l.logger.Info("resumed", "subscriptions", subscriptions)
	}
	return nil
}

// followPauses keeps a step paused when the new table moves it to another subscription. The old s.Paused map is not modified.
func (s *state) followPauses(next *channel.Table) {
	if len(s.Paused) == 0 {
		return
	}
	now := maps.Clone(s.Paused)
	for sub, paused := range flows.FollowPauses(&s.Table, next, s.isPaused) {
		if !paused {
			delete(now, sub.FullName())
		} else if !s.isPaused(sub) {
			now[sub.FullName()] = time.Now()
		}
	}
	s.Paused = now
}

// endPauses unpauses the subscriptions in removals. It replaces s.Paused without modifying the old map.
func (s *state) endPauses(removals []removal) {
	s.Paused = maps.Clone(s.Paused)
	for _, r := range removals {
		for _, sub := range r.groups() {
			delete(s.Paused, sub.FullName())
		}
	}
}

// markPaused marks the paused subscriptions in a table that is about to be served.
func (s *state) markPaused(t *channel.Table) {
	if len(s.Paused) == 0 {
		return
	}
	for i, c := range t.Channels {
		if !slices.ContainsFunc(c.Subscriptions, s.isPaused) {
			continue
		}
		c = clone(c)
		for k, sub := range c.Subscriptions {
			if s.isPaused(sub) {
				now := *sub
				now.Paused = true
				c.Subscriptions[k] = &now
			}
		}
		t.Channels[i] = c
	}
}

func (s *state) isPaused(sub *channel.Subscription) bool {
	_, is := s.Paused[sub.FullName()]
	return is
}

// forgetPauses forgets the pauses of subscriptions that are gone, so that a new subscription of the same name is not paused.
func (s *state) forgetPauses() {
	if len(s.Paused) == 0 {
		return
	}
	there := make(map[string]bool)
	for _, c := range s.Table.Channels {
		for _, sub := range c.Subscriptions {
			there[sub.FullName()] = true
		}
	}
	maps.DeleteFunc(s.Paused, func(name string, _ time.Time) bool { return !there[name] })
}
