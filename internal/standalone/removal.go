package standalone

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/process/lifecycle"
)

// drainPoll is how often removals are looked at.
const drainPoll = 250 * time.Millisecond

// How long a removal waits for older tables to go out of use.
const (
	observePoll  = 20 * time.Millisecond
	observeTries = 100
)

// run takes removals from state to state, until ctx ends.
func (l *reconciler) run(ctx context.Context) {
	defer l.running.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop() // after a panic, too
	tick := time.NewTicker(drainPoll)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if err := l.look(ctx); err != nil && ctx.Err() == nil {
			l.logger.Error("removing channels and subscriptions; trying again", "error", err)
		}
	}
}

// look decides about each removal once. Drained removals are deleted together: a file that is
// deleted may have named thousands, and each change of the table takes as long as that is large. A
// failed removal holds up no other.
func (l *reconciler) look(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	// Listed once for this round, when first needed.
	l.sides = sync.OnceValues(func() ([]string, error) { return sideLogs(ctx, l.backend) })
	removals := l.state.removals()
	logs := make([]string, len(removals))
	for i, r := range removals {
		logs[i] = r.channel.Log().Name
	}
	// Before the events are counted: else one may come, and its sender end, in between.
	fed, observed, epoch := l.state.fed(), l.dispatcher.ObservedOf(logs...), l.dispatcher.Epoch()
	var errs []error
	next := make(map[lifecycle.State][]removal)
	for i, r := range removals {
		growing := observed[logs[i]] < epoch || r.sub == nil && (fed[logs[i]] || l.state.getsLeftovers(&l.state.Table, r.channel))
		s, err := l.next(ctx, r, growing)
		if err != nil {
			errs = append(errs, fmt.Errorf("remove %s: %w", r, err))
			continue
		}
		next[s] = append(next[s], r)
	}
	errs = append(errs, l.hold(ctx, append(next[lifecycle.Held], next[lifecycle.Moving]...)), l.remove(ctx, next[lifecycle.Leaving]))
	l.tally.report(l.state.removals(), l.logger)
	return errors.Join(errs...)
}

// next returns the state that a removal comes to. growing: it may soon have more events.
func (l *reconciler) next(ctx context.Context, r removal, growing bool) (lifecycle.State, error) {
	is := r.state()
	f := lifecycle.Facts{
		Growing: growing, Late: !time.Now().Before(r.until), Shared: r.sub != nil, Dropped: l.discard,
	}
	switch {
	case is == lifecycle.Held && r.sub != nil:
		if err := l.makeLeftovers(ctx, r); err != nil { // an adopted subscription is held without them
			return is, err
		}
		f.Left = !l.moved(ctx, r)
		return is.Next(f), nil
	case is == lifecycle.Held && (growing || !l.tally.due(r)):
		return is, nil
	case !f.Late && !growing && r.channel.Trigger != nil:
		// Before its events are counted: one may go from the Broker's log to the Trigger's.
		var err error
		if f.Growing, err = l.handsOut(ctx, r.channel.Trigger.Broker); err != nil {
			return is, err
		}
	}
	left, err := l.left(ctx, r)
	if err != nil {
		return is, err
	}
	l.tally.count(r, left)
	f.Left = left > 0
	return is.Next(f), nil
}

// handsOut reports whether a Broker has records that may be for a Trigger which was removed.
func (l *reconciler) handsOut(ctx context.Context, broker string) (bool, error) {
	c := l.state.channel(broker)
	if c == nil || l.state.isHeld(broker) {
		return false, nil
	}
	left := int64(0)
	err := eachLag(ctx, l.backend, groupsOf(broker, c.Subscriptions), nil, func(_ channel.Group, lag backend.Lag) { left += lag.Records })
	return left > 0, err
}

// hold takes removals out of service with all events that they have.
func (l *reconciler) hold(ctx context.Context, removals []removal) error {
	var errs []error
	removals = slices.DeleteFunc(removals, func(r removal) bool {
		if r.state() == lifecycle.Held || r.sub == nil {
			return r.state() == lifecycle.Held
		}
		err := l.makeLeftovers(ctx, r)
		errs = append(errs, err)
		return err != nil
	})
	if len(removals) == 0 {
		return errors.Join(errs...)
	}
	return errors.Join(append(errs, l.setDeadlines(removals, forever))...)
}

// setDeadlines has removals drain until a time, and serves the table that follows from it.
func (l *reconciler) setDeadlines(removals []removal, until time.Time) error {
	for _, r := range removals {
		l.state.Deadlines[r.key()] = until
	}
	_, err := l.dispatcher.Apply(l.state.served(&l.state.Table))
	if err == nil {
		err = l.state.save()
	}
	if err != nil {
		for _, r := range removals {
			l.state.Deadlines[r.key()] = r.until // its turn comes again
		}
	}
	return err
}

// left counts the unsettled records, including side logs. The list of side logs from the start of
// this round is enough to show that records are left. That none are, only the engine can tell, as
// it knows how events move between side logs. Nobody trims the journal of a held join, so there
// only the parts that wait are counted.
func (l *reconciler) left(ctx context.Context, r removal) (left int64, err error) {
	groups := groupsOf(r.channel.Log().Name, r.groups())
	sides, err := l.sides()
	if err != nil {
		return 0, err
	}
	var joins []channel.Group
	var journaled int64
	err = eachLag(ctx, l.backend, groups, withoutRetained(sides), func(g channel.Group, lag backend.Lag) {
		if log, _, purpose, _ := backend.ParseSideLog(g.Log); purpose == sidelog.JoinJournal && lag.Records > 0 && r.state() == lifecycle.Held {
			joins, journaled = append(joins, channel.Group{Log: log, UID: g.UID}), journaled+lag.Records
		} else {
			left += lag.Records
		}
	})
	if err != nil {
		return 0, err
	}
	for _, g := range joins {
		parts, err := channel.WaitingParts(ctx, l.backend, g)
		if err != nil {
			return 0, err
		}
		left += parts
	}
	if left > 0 || len(groups) == 0 {
		return left, nil
	}
	all, err := channel.BacklogOf(ctx, l.backend, groups...)
	if errors.Is(err, backend.ErrNotFound) {
		return 0, nil // a removal that broke off had come so far
	}
	return all.Unsettled.Records - min(all.Journaled, journaled) + all.Kept.Records, err
}

// remove takes removals out of the table, waits a while until the old table is out of use, and then
// deletes them in the backend, unless they drain again.
func (l *reconciler) remove(ctx context.Context, removals []removal) error {
	if len(removals) == 0 {
		return nil
	}
	epoch, err := l.dispatcher.Apply(l.state.served(l.state.without(removals...)))
	if err != nil {
		return err
	}
	reached, err := l.awaitObserved(ctx, removals, epoch)
	if err != nil {
		return err
	}
	leaving, err := l.drainAgain(ctx, removals, reached)
	if err != nil {
		return err
	}
	deleted, err := l.deleteAll(ctx, leaving) // a failed removal stays in the state, and its turn comes again
	l.state.done(deleted...)
	for _, r := range deleted {
		switch n := l.tally.events(r); {
		case n > 0:
			l.discarded.Add(float64(n))
			l.logger.Warn("removed before it was drained; the rest is dropped", "what", r.String(), "records", n)
		case r.sub == nil || r.state() != lifecycle.Held: // else its events have moved
			l.logger.Info("removed", "what", r.String())
		}
	}
	return errors.Join(err, l.state.save())
}

// awaitObserved waits a while until nobody works from a table older than epoch. It returns the logs that somebody
// may still reach by one.
func (l *reconciler) awaitObserved(ctx context.Context, removals []removal, epoch uint64) (reached map[string]uint64, _ error) {
	logs := make([]string, len(removals))
	for i, r := range removals {
		logs[i] = r.channel.Log().Name
	}
	for try := 0; ; try++ {
		reached = l.dispatcher.ObservedOf(logs...)
		maps.DeleteFunc(reached, func(_ string, observed uint64) bool { return observed >= epoch })
		if len(reached) == 0 || try == observeTries {
			return reached, nil
		}
		if !sleep.For(ctx, observePoll) {
			return nil, context.Cause(ctx)
		}
	}
}

// drainAgain puts drained channels back into the table if an event has come while they left it, or still may, and
// returns the other removals. An event that pauses in memory is not counted, and goes on by the current table.
func (l *reconciler) drainAgain(ctx context.Context, removals []removal, reached map[string]uint64) (leaving []removal, _ error) {
	for _, r := range removals {
		// The count of a subscription would include the events that its channel goes on taking.
		if r.sub == nil && r.state() == lifecycle.Draining && l.tally.events(r) == 0 {
			if _, is := reached[r.channel.Log().Name]; is {
				continue
			}
			if left, err := l.left(ctx, r); err != nil || left > 0 {
				continue // the next look counts again, and reports a backend that fails
			}
		}
		leaving = append(leaving, r)
	}
	if len(leaving) == len(removals) {
		return leaving, nil
	}
	_, err := l.dispatcher.Apply(l.state.served(l.state.without(leaving...)))
	return leaving, err
}

// deleteAll deletes removals, and returns the successful ones.
func (l *reconciler) deleteAll(ctx context.Context, removals []removal) (deleted []removal, err error) {
	errs := make([]error, len(removals))
	var g errgroup.Group
	g.SetLimit(ensureLimit)
	for i, r := range removals {
		g.Go(func() error {
			errs[i] = l.delete(ctx, r)
			return nil
		})
	}
	_ = g.Wait() // errs has the failures
	for i, r := range removals {
		if errs[i] == nil {
			deleted = append(deleted, r)
		} else {
			errs[i] = fmt.Errorf("remove %s: %w", r, errs[i])
		}
	}
	return deleted, errors.Join(errs...)
}

// delete takes r out of the backend.
func (l *reconciler) delete(ctx context.Context, r removal) error {
	log := r.channel.Log().Name
	if r.sub == nil {
		l.tellDropped(ctx, r)
		return l.backend.DeleteLog(ctx, log)
	}
	return l.backend.DeleteGroup(ctx, log, r.sub.UID)
}

// tellDropped tells the callers and links of the events that a removed channel has left. A failure does not hold up the
// removal: dropping may be the way out of a full payload store.
func (l *reconciler) tellDropped(ctx context.Context, r removal) {
	if l.tally.events(r) == 0 {
		return
	}
	for _, sub := range r.groups() {
		g := records.Group{Log: r.channel.Log().Name, Name: sub.UID, Partitions: r.channel.Partitions}
		if err := l.dispatcher.DropNotice().Tell(ctx, g, sub.Name); err != nil {
			l.logger.Warn("some callers and links of dropped events go on waiting", "what", r.String(), "error", err)
			return
		}
	}
}
