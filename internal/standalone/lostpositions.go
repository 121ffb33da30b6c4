package standalone

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
)

// This file recovers "lost positions": the channels of steps that were cut from the end of a flow, and may still have events. A process
// that starts with --key and a new data folder does not know of them, because with --key no copy of the state is kept on the broker.

// forgottenStep is an unreachable placeholder URL for a removed step whose address is unknown. Most events carry a list of their flow's
// steps, which lets them skip the removed step. The others fail at this URL and become dead letters.
const forgottenStep = "http://127.0.0.1:0/removed-step"

// findLostPositions recovers the channels of removed steps, which a process that starts with an empty state knows nothing about. It finds
// them on the backend and adds them to the state, so that their events are delivered.
func (l *reconciler) findLostPositions(ctx context.Context, want *channel.Table) error {
	if l.state.shared == nil || len(l.state.Table.Channels) > 0 {
		return nil
	}
	wanted, lost := byLog(want), make([][]*channel.Channel, len(want.Channels))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(quietLimit)
	for i, c := range want.Channels {
		if slices.ContainsFunc(c.Subscriptions, (*channel.Subscription).IsBranch) {
			continue // Skip Parallels: draining a removed branch needs its filter, which was lost with the state.
		}
		g.Go(func() (err error) {
			lost[i], err = l.positionsAfter(ctx, c, wanted)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	l.state.Table.Channels = slices.Concat(lost...)
	return nil
}

// positionsAfter looks on the backend for channels of later steps in c's flow that this process does not know of. It stops at the first
// channel that is known or missing.
func (l *reconciler) positionsAfter(ctx context.Context, c *channel.Channel, known map[string]*channel.Channel) (lost []*channel.Channel, _ error) {
	for next := l.state.positionAfter(c); next != nil && known[next.LogName()] == nil; next = l.state.positionAfter(next) {
		switch _, err := l.backend.Lag(ctx, next.LogName(), next.Subscriptions[0].UID); {
		case errors.Is(err, backend.ErrNotFound):
			return lost, nil
		case err != nil:
			return nil, transientError{fmt.Errorf("look for events in channel %s: %w", next.LogName(), err)}
		}
		lost = append(lost, next)
	}
	return lost, nil
}

// drainAbandoned drains the channels that exist only in a newer flow version, after "sidestep release" has given up on that version. No
// other process will read their events, and joins may be waiting for them.
func (l *reconciler) drainAbandoned(ctx context.Context, released func(*channel.Channel, *channel.Subscription) bool) error {
	l.counting.lockForEdit(&l.mu)
	defer l.mu.Unlock()
	table, deadlines := l.state.Table, maps.Clone(l.state.Deadlines)
	known, flows := byLog(&table), make(map[string]bool)
	flowOf := func(s *channel.Subscription) string { return s.Namespace + "/" + s.Part.Flow }
	for _, c := range table.Channels {
		for _, s := range c.Subscriptions {
			flows[flowOf(s)] = flows[flowOf(s)] || !c.Draining && released(c, s)
		}
	}
	var lost []*channel.Channel
	for _, c := range table.Channels {
		if slices.ContainsFunc(c.Subscriptions, func(s *channel.Subscription) bool { return s.Part.Flow != "" && flows[flowOf(s)] }) {
			more, err := l.positionsAfter(ctx, c, known)
			if err != nil {
				return err
			}
			for _, position := range more {
				known[position.LogName()], lost = position, append(lost, position)
			}
		}
	}
	if len(lost) == 0 {
		return nil
	}
	served, next := l.state.served(&table), &channel.Table{Channels: slices.Concat(table.Channels, lost)}
	for _, c := range lost {
		l.state.Deadlines[c.LogName()] = untilEmpty
		if branch, at := c.Subscriptions[0], slices.Index(table.Channels, known[flowOf(c.Subscriptions[0])]); branch.IsBranch() && at >= 0 {
			next.Channels[at] = l.withFilterOf(next.Channels[at], c)
		}
	}
	err := l.carryOut(ctx, sharing(served, next), next)
	if err != nil {
		l.state.Table, l.state.Deadlines = table, deadlines
	}
	return err
}

// withFilterOf restores the filter subscription of a Parallel's removed branch, so that the subscription can drain. It returns the
// Parallel's first channel with the subscription added.
func (l *reconciler) withFilterOf(first, branch *channel.Channel) *channel.Channel {
	filter := *branch.Subscriptions[0]
	filter.Name, filter.Part.Filter = fmt.Sprintf("%s-filter-%d", filter.Part.Flow, filter.Part.Number), true
	filter.UID, filter.Reply = l.state.newUID(uidKey(kindIn(first), filter.Namespace, filter.Name)), &channel.Destination{Channel: branch.LogName()}
	if !has(first, filter.UID) {
		first = clone(first)
		first.Subscriptions = append(first.Subscriptions, &filter)
		l.state.setDeadline(filter.UID, time.Now(), l.drainTime)
	}
	return first
}

// positionAfter returns a draining channel for the Sequence step or Parallel branch after c, or nil if c is in neither.
func (s *state) positionAfter(c *channel.Channel) *channel.Channel {
	at := slices.IndexFunc(c.Subscriptions, func(sub *channel.Subscription) bool { return sub.Part.Flow != "" && !sub.Part.Filter })
	if at < 0 {
		return nil
	}
	before := c.Subscriptions[at]
	part := channel.Part{Flow: before.Part.Flow, Number: before.Part.Number + 1, Parallel: before.Part.Parallel}
	name := fmt.Sprintf("%s-%d", part.Flow, part.Number)
	return &channel.Channel{
		Namespace: c.Namespace, Name: name, URL: strings.TrimSuffix(c.URL, c.Name) + name, Draining: true,
		Ordered: c.Ordered, Partitions: c.Partitions, Replicas: c.Replicas, Retention: c.Retention,
		ShortCircuit: c.ShortCircuit, KeepDeadLetters: c.KeepDeadLetters, Carry: c.Carry, Join: c.Join,
		Subscriptions: []*channel.Subscription{{
			UID: s.newUID(uidKey(kindIn(c), before.Namespace, name)), Namespace: before.Namespace, Name: name, Part: part,
			Subscriber: &egress.Target{URL: forgottenStep}, Reply: before.Reply,
		}},
	}
}
