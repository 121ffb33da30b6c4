package standalone

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
)

// A process with a common key keeps no copy of its state on the broker. If it starts with a new data folder and a shorter
// Sequence, only the backend knows of the positions behind the last step, which may still have events.

// forgottenStep is the address of such a position. Its events leave without a call. One whose record does not name
// its steps fails here, and so is kept as a dead letter.
const forgottenStep = "http://127.0.0.1:0/removed-step"

// findLostPositions puts these positions into an empty state, so that they drain like those of any edit.
func (l *reconciler) findLostPositions(ctx context.Context, want *channel.Table) error {
	if l.state.shared == nil || len(l.state.Table.Channels) > 0 {
		return nil
	}
	wanted, lost := byLog(want), make([][]*channel.Channel, len(want.Channels))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(quietLimit)
	for i, c := range want.Channels {
		g.Go(func() error {
			for next := l.state.positionAfter(c); next != nil && wanted[next.LogName()] == nil; next = l.state.positionAfter(next) {
				switch _, err := l.backend.Lag(ctx, next.LogName(), next.Subscriptions[0].UID); {
				case errors.Is(err, backend.ErrNotFound):
					return nil
				case err != nil:
					return passingError{fmt.Errorf("look for events in channel %s: %w", next.LogName(), err)}
				}
				lost[i] = append(lost[i], next)
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	l.state.Table.Channels = slices.Concat(lost...)
	return nil
}

// positionAfter returns the channel that would follow c in its Sequence, draining; nil if c is in none.
func (s *state) positionAfter(c *channel.Channel) *channel.Channel {
	at := slices.IndexFunc(c.Subscriptions, func(sub *channel.Subscription) bool { return sub.Part.Flow != "" && !sub.Part.Parallel })
	if at < 0 {
		return nil
	}
	before := c.Subscriptions[at]
	part := channel.Part{Flow: before.Part.Flow, Number: before.Part.Number + 1}
	name := fmt.Sprintf("%s-%d", part.Flow, part.Number)
	return &channel.Channel{
		Namespace: c.Namespace, Name: name, URL: strings.TrimSuffix(c.URL, c.Name) + name, Draining: true,
		Ordered: c.Ordered, Partitions: c.Partitions, Replicas: c.Replicas, Retention: c.Retention,
		ShortCircuit: c.ShortCircuit, KeepDeadLetters: c.KeepDeadLetters, Carry: c.Carry,
		Subscriptions: []*channel.Subscription{{
			UID: s.newUID(uidKey(kindIn(c), before.Namespace, name)), Namespace: before.Namespace, Name: name, Part: part,
			Subscriber: &egress.Target{URL: forgottenStep}, Reply: before.Reply,
		}},
	}
}
