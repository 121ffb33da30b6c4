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

// When a flow is cut from five steps to three, the channels of the last two ("lost positions") may still have events. A process that starts
// with --key and a new data folder does not know that they exist, because with --key the broker has no copy of the state. This file finds
// those channels on the backend.

// forgottenStep is an unreachable URL that stands in for a removed step whose address we do not know. An event that carries the list of its
// flow's steps, as most do, skips the removed step. An event without that list fails at this URL and becomes a dead letter.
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

// positionsAfter finds channels of c's flow that exist on the backend but are unknown to this process. If c is greet-2, it tries greet-3,
// greet-4 and so on, until a channel is already known or does not exist.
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

// drainAbandoned runs when "sidestep release" tells us to stop waiting for a process with a newer version of a flow. That version may have
// extra channels, which nobody reads any more. This process drains them, because joins may be waiting for their events.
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

// withFilterOf returns a Parallel's first channel with one more subscription: the filter that feeds the given removed branch. Without that
// subscription, events that still wait for the branch in the first channel could not drain.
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

// positionAfter builds the channel that the next step or branch would have, such as greet-3 for greet-2, and marks it as draining. It
// returns nil if c is not a step of a Sequence or a branch of a Parallel.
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
