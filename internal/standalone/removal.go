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
	"github.com/sidestep-dev/sidestep/internal/dispatcher/remover"
)

// drainPoll is how often removed channels and subscriptions are checked.
const drainPoll = 250 * time.Millisecond

// The poll interval and the maximum number of polls when waiting for the dispatcher to stop using older routing tables.
const (
	observePoll  = 20 * time.Millisecond
	observeTries = 100
)

// run periodically checks removed channels and subscriptions, and deletes the drained ones, until ctx ends.
func (l *reconciler) run(ctx context.Context) {
	defer l.running.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop() // Cancel the goroutines in l.running, so that the deferred Wait returns even after a panic.
	tick := time.NewTicker(drainPoll)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if err := l.poll(ctx); err != nil && ctx.Err() == nil {
			l.logger.Error("removing channels and subscriptions; trying again", "error", err)
		}
	}
}

// poll checks each removed channel and subscription once. It also recreates logs and groups that other processes have deleted.
func (l *reconciler) poll(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	var err error
	if removals := l.state.removalsThatCanEnd(); len(removals) > 0 {
		err = l.advance(ctx, removals)
	}
	l.tally.report(l.state.removals(), l.logger)
	return errors.Join(err, l.repair(ctx))
}

// removalsThatCanEnd returns the removed channels and subscriptions that may be deleted once drained. With --key, it leaves out the
// draining branches of a Parallel that still exists. Another process may have older files, and still accept events for those branches. We
// could stop that only by blocking writes for the whole Parallel.
func (s *state) removalsThatCanEnd() []removal {
	removals := s.removals()
	if s.shared == nil || len(removals) == 0 {
		return removals
	}
	flows := remover.FlowsOf(&s.Table)
	return slices.DeleteFunc(removals, func(r removal) bool {
		return r.state() == remover.Draining && flows.Lives(r.channel.LogName()) &&
			slices.ContainsFunc(r.groups(), func(sub *channel.Subscription) bool { return sub.Part.Parallel })
	})
}

// advance decides for each removed channel or subscription whether it keeps draining, stops, or is deleted. Deletions are
// batched, because there may be thousands and each change to a large table is slow. An error in one flow does not block the
// others.
func (l *reconciler) advance(ctx context.Context, removals []removal) error {
	counting, endCount := l.counting.begin(ctx)
	// Side logs are listed at most once per round.
	sides := sync.OnceValues(func() ([]string, error) { return sideLogs(counting, l.backend) })
	// A sender with an old routing table can still write to a removed log. Check for such senders before counting events. If we counted
	// first, a sender could store an event and finish between the two checks, and neither check would notice.
	observed, epoch := l.dispatcher.ObservedOf(logsOf(removals)...), l.dispatcher.Epoch()
	flows := remover.FlowsOf(&l.state.Table)
	facts, errs := make([]remover.Facts, len(removals)), make([]error, len(removals))
	var busy []string // channels that have events, or may get some
	for _, c := range l.state.Table.Channels {
		if !c.Draining {
			busy = append(busy, c.LogName())
		}
	}
	for i, r := range removals {
		f, log := &facts[i], r.channel.LogName()
		*f = remover.Facts{Growing: observed[log] < epoch, Late: !time.Now().Before(r.until), Shared: r.sub != nil, Dropped: l.discard}
		if r.sub != nil && r.sub.Part.Parallel && flows.Lives(log) {
			f.Late = false // Keep draining past the deadline, because these events may be for a branch that the Parallel still has.
		}
		var err error
		if r.state() == remover.Held && r.sub != nil {
			err = l.moveLeftovers(ctx, r, f)
		} else if err = counting.Err(); err == nil {
			err = l.count(counting, r, sides, f)
		}
		if err != nil {
			errs[i] = fmt.Errorf("remove %s: %w", r, err)
		}
		if r.sub == nil && (errs[i] != nil || f.Growing || f.Left && !r.isDropped(*f)) {
			busy = append(busy, log)
		}
	}
	needed := flows.Needed(busy...)
	// Do not delete a removed channel if it has called a nested flow that still has its events. We check this last, because it has to read
	// records.
	for i, r := range removals {
		log := r.channel.LogName()
		if needed[log] || !r.callsFlows() || flows.Lives(log) || r.isDropped(facts[i]) {
			continue
		}
		var awaits bool
		if awaits, errs[i] = l.awaitsInnerFlows(counting, r); awaits || errs[i] != nil {
			maps.Copy(needed, flows.Needed(log))
		}
	}
	if !endCount() {
		return nil // A file change interrupted the counting. Leave the decisions to the next poll.
	}
	next := make(map[remover.State][]removal)
	for i, r := range removals {
		if errs[i] == nil {
			facts[i].Growing = facts[i].Growing || r.sub == nil && needed[r.channel.LogName()]
			s := r.state().Next(facts[i])
			next[s] = append(next[s], r)
		}
	}
	errs = append(errs, l.hold(ctx, append(next[remover.Held], next[remover.Moving]...)))
	_, err := l.remove(ctx, next[remover.Leaving], func(r removal) bool { return l.discard && l.tally.events(r) > 0 })
	return errors.Join(append(errs, err)...)
}

// isDropped reports whether r is to be deleted now, even if it still has events.
func (r removal) isDropped(f remover.Facts) bool {
	return f.Dropped && (f.Late || r.state() == remover.Held)
}

func logsOf(removals []removal) []string {
	logs := make([]string, len(removals))
	for i, r := range removals {
		logs[i] = r.channel.LogName()
	}
	return logs
}

// moveLeftovers starts or continues moving a removed subscription's undelivered events to their own log. f.Left is true until it ends.
func (l *reconciler) moveLeftovers(ctx context.Context, r removal, f *remover.Facts) error {
	if err := l.createLeftovers(ctx, r); err != nil { // The log is missing if the state was restored from the broker.
		return err
	}
	f.Left = !l.moved(ctx, r)
	return nil
}

// count finds out whether the removed channel or subscription r has drained. It sets f.Left if events remain, and f.Growing if more may
// arrive from a Broker or a background move.
func (l *reconciler) count(ctx context.Context, r removal, sides func() ([]string, error), f *remover.Facts) (err error) {
	held := r.state() == remover.Held
	switch {
	case r.sub == nil && l.state.getsLeftovers(&l.state.Table, r.channel):
		if f.Growing = true; held {
			return nil // Events are still being moved into this log, so do not count them yet.
		}
	case !f.Late && !held && !f.Growing && r.channel.Trigger != nil:
		// Check the Broker's log before the Trigger's. In the other order, an event passing between them could be missed.
		if f.Growing, err = l.handsOut(ctx, r.channel.Trigger.Broker); err != nil {
			return err
		}
	}
	if !held || l.tally.due(r) {
		left, err := l.left(ctx, r, l.tally.foreign(r), sides)
		if err != nil {
			return err
		}
		l.tally.count(r, left)
	}
	f.Left = l.tally.events(r) > 0
	return nil
}

// handsOut reports whether the Broker's own log still has undelivered events. If so, a removed Trigger may yet receive some.
func (l *reconciler) handsOut(ctx context.Context, broker string) (bool, error) {
	c := l.state.channel(broker)
	if c == nil || l.state.isHeld(broker) {
		return false, nil
	}
	left := int64(0)
	err := eachLag(ctx, l.backend, groupsOf(broker, c.Subscriptions), nil, func(_ channel.Group, lag backend.Lag) { left += lag.Records })
	return left > 0, err
}

// hold stops delivery for the given removed channels and subscriptions, and keeps their events.
func (l *reconciler) hold(ctx context.Context, removals []removal) error {
	var errs []error
	removals = slices.DeleteFunc(removals, func(r removal) bool {
		if r.state() == remover.Held || r.sub == nil {
			return r.state() == remover.Held
		}
		err := l.createLeftovers(ctx, r)
		errs = append(errs, err)
		return err != nil
	})
	if len(removals) == 0 {
		return errors.Join(errs...)
	}
	return errors.Join(append(errs, l.setDeadlines(ctx, removals, forever))...)
}

// setDeadlines sets the drain deadline of the removals, applies the resulting table, and saves the state.
func (l *reconciler) setDeadlines(ctx context.Context, removals []removal, until time.Time) error {
	// A channel that had stopped delivering may have lost its consumer groups since then. Recreate them before it delivers again.
	var revived []*channel.Channel
	for _, r := range removals {
		if l.state.Deadlines[r.key()] = until; r.state() == remover.Held {
			revived = append(revived, r.channel)
		}
	}
	err := l.restore(ctx, revived)
	if err == nil {
		_, err = l.dispatcher.Apply(l.state.served(&l.state.Table))
	}
	if err == nil {
		err = l.state.save()
	}
	if err != nil {
		for _, r := range removals {
			l.state.Deadlines[r.key()] = r.until // roll back, so that the change can be retried
		}
	}
	return err
}

// groupsWith returns r's groups plus the foreign groups, which other processes have created in the same log.
func (r removal) groupsWith(foreign []string) []channel.Group {
	groups := groupsOf(r.channel.LogName(), r.groups())
	for _, uid := range foreign {
		groups = append(groups, channel.Group{Log: r.channel.LogName(), UID: uid})
	}
	return groups
}

// left counts the undelivered events of the removed channel or subscription r, including those in other processes' consumer groups
// (foreign). It also counts the side logs from list(), such as retry logs. That list may be stale, so a total of zero is double-checked.
//
// Once r has stopped, nothing clears obsolete records from a join's journal. We then read the journal and count only the waiting events.
func (l *reconciler) left(ctx context.Context, r removal, foreign []string, list func() ([]string, error)) (left int64, err error) {
	groups := r.groupsWith(foreign)
	sides, err := list()
	if err != nil {
		return 0, err
	}
	var joins []channel.Group
	var journaled int64
	err = eachLag(ctx, l.backend, groups, withoutRetained(sides), func(g channel.Group, lag backend.Lag) {
		if log, _, purpose, _ := backend.ParseSideLog(g.Log); purpose == sidelog.JoinJournal && lag.Records > 0 && r.state() == remover.Held {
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
	all, err := channel.BacklogOf(backend.ConfirmEmptySideLogs(ctx), l.backend, groups...)
	if errors.Is(err, backend.ErrNotFound) {
		return 0, nil // Nothing is left: an earlier, interrupted attempt has already deleted the log or group.
	}
	left = all.Unsettled.Records - min(all.Journaled, journaled) + all.Kept.Records
	if err != nil || left > 0 || all.Retained.Records == 0 || r.channel.Retain <= 0 || r.state() == remover.Held {
		return left, err
	}
	for _, sub := range r.groups() {
		if log := r.channel.LogName(); sub.Part.Number > 0 && remover.FlowsOf(&l.state.Table).Lives(log) {
			return remover.Retained(ctx, l.backend, channel.Group{Log: log, UID: sub.UID})
		}
	}
	return 0, nil
}

// remove deletes the given channels and subscriptions from the table and the backend, and returns how many were not deleted. If drop(r) is
// true, r is deleted even if it has events. If only part of a flow can be deleted, the flow goes back into the table.
func (l *reconciler) remove(ctx context.Context, removals []removal, drop func(removal) bool) (stay int, _ error) {
	if len(removals) == 0 {
		return 0, nil
	}
	epoch, err := l.dispatcher.Apply(l.state.served(l.state.without(removals...)))
	if err != nil {
		return len(removals), err
	}
	// Give deliveries that use an older routing table a moment to finish. A slower one may send its event to a log that we are deleting.
	// The event is not lost: it is redelivered from the last log that stored it.
	reached, err := l.awaitObserved(ctx, removals, epoch)
	if err != nil {
		return len(removals), err
	}
	gone, errs := make([]bool, len(removals)), make([]error, len(removals))
	foreign := make([][]string, len(removals))
	var g errgroup.Group
	g.SetLimit(ensureLimit)
	for i, r := range removals {
		dropped := drop(r)
		if _, is := reached[r.channel.LogName()]; is && r.sub == nil && !dropped {
			continue
		}
		g.Go(func() error {
			if gone[i], foreign[i], errs[i] = l.delete(ctx, r, dropped); errs[i] != nil {
				errs[i] = fmt.Errorf("remove %s: %w", r, errs[i])
			}
			return nil
		})
	}
	_ = g.Wait() // failures are collected in errs
	var there []string
	for i, r := range removals {
		if gone[i] {
			l.noteDeleted(r, drop(r))
		} else if r.sub == nil {
			there = append(there, r.channel.LogName())
			l.tally.recount(r, foreign[i])
		}
	}
	needed := remover.FlowsOf(&l.state.Table).Needed(there...)
	var done []removal
	var back []*channel.Channel
	for i, r := range removals {
		if gone[i] && (r.sub != nil || !needed[r.channel.LogName()]) {
			done = append(done, r)
		} else if r.sub == nil {
			back = append(back, r.channel)
			l.tally.recount(r, nil)
		}
	}
	l.state.done(done...)
	if stay = len(removals) - len(done); stay > 0 {
		errs = append(errs, l.restore(ctx, back))
		_, err = l.dispatcher.Apply(l.state.served(&l.state.Table))
	}
	return stay, errors.Join(append(errs, err, l.state.save())...)
}

// noteDeleted logs that r was deleted from the backend, and adds any dropped events to the metric.
func (l *reconciler) noteDeleted(r removal, dropped bool) {
	switch n := l.tally.events(r); {
	case dropped && n > 0:
		l.discarded.Add(float64(n))
		l.logger.Warn("removed before it was drained; the rest is dropped", "what", r.String(), "records", n)
	// Do not log "removed" for a subscription that ran out of drain time. Its undelivered events still exist, in a separate log.
	case r.sub == nil || r.state() != remover.Held:
		l.logger.Info("removed", "what", r.String())
	}
}

// awaitObserved waits briefly until no delivery can reach the removed logs through an old routing table. A table is old if its version is
// below the given epoch. The result lists the logs that can still be reached when the wait ends.
func (l *reconciler) awaitObserved(ctx context.Context, removals []removal, epoch uint64) (reached map[string]uint64, _ error) {
	logs := logsOf(removals)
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

// delete deletes r's log or consumer group from the backend, and reports whether it did. A log that has received new events is deleted only
// if drop is true. delete also returns the consumer groups that other processes have created in that log.
func (l *reconciler) delete(ctx context.Context, r removal, drop bool) (gone bool, foreign []string, err error) {
	if r.sub != nil {
		err := l.backend.DeleteGroup(ctx, r.channel.LogName(), r.sub.UID)
		return err == nil, nil, err
	}
	log := remover.Log{Name: r.channel.LogName(), Left: func(ctx context.Context, groups []string) (int64, error) {
		foreign = slices.DeleteFunc(groups, func(uid string) bool { return has(r.channel, uid) })
		return l.left(ctx, r, foreign, func() ([]string, error) {
			if r.state() != remover.Held {
				return nil, nil // No list is needed: l.left falls back on channel.BacklogOf, which finds the side logs.
			}
			return sideLogs(ctx, l.backend)
		})
	}}
	if drop {
		log.Drop = func() { l.notifyDropped(ctx, r) }
	}
	gone, err = remover.Delete(ctx, l.backend, log)
	return gone, foreign, err
}

// notifyDropped tells anyone who waits for r's events, in a request or through a callback URL, that the events are dropped. If that fails,
// we log it and drop them anyway, because dropping may be the only way to free a full payload store.
func (l *reconciler) notifyDropped(ctx context.Context, r removal) {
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
