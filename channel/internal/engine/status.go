package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/shadow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// Status describes a subscription's backlog and this process's progress on it.
type Status struct {
	Channel *flow.Channel
	// Subscription is nil for a channel without subscriptions. The fields below are then zero.
	Subscription *flow.Subscription
	// Backlog.Retained is left unset, because it is slow to compute.
	sidelog.Backlog
	// Waiting is the number of records in Backlog.Unsettled that wait in side logs.
	Waiting int64
	// Later is the number of events scheduled for later delivery. They are not in Backlog.
	Later int64
	// Unanswered counts the runs that wait for the step to answer by callback. Unjoined counts the runs that wait in the step's join for
	// other events. Backlog includes neither. Only the leader process sets these fields.
	Unanswered, Unjoined int64
	// Limited counts the runs that wait for a per-key rate or concurrency limit. Backlog does not include them. Only the leader process
	// sets this field.
	Limited int64
	// Attempts counts this process's in-flight calls to the step. Since is their earliest start, and Until their earliest
	// timeout. Both times are zero if there is none.
	Attempts     int64
	Since, Until time.Time
	// An event can move on to later steps in memory while its record stays in an earlier step's log. Passed counts the events in this
	// step's log that are now at a later step. Arrived counts the events at this step whose records are in an earlier log. See Status.Here.
	Passed, Arrived int64
	// Unknown is the error from querying the backend for the backlog, or nil.
	Unknown error
	// Stalled is set if events are due and the step has room, but this process has received none for a minute.
	Stalled error
	// State is the subscription's state in this process.
	State State
	// Next is the step to which a pod that hosts both steps may pass this step's answer directly. It is nil if the answer must always
	// return to the dispatcher.
	Next *flow.Subscription
}

// State is the state of a subscription in this process.
type State struct {
	// Err is why records cannot be received just now, or nil.
	Err error
	// InFlight is how many records are being worked on, including waiting events that are due now.
	// Parked is how many of them wait for a dead letter sink or for the backend.
	InFlight, Parked int
	// DeadLetterFill is the used fraction of the dead letter storage, as last measured by this process. At 1 or more, the
	// subscription is paused and Err is a DeadLettersError. It is 0 if the oldest dead letters are evicted instead.
	DeadLetterFill float64
}

// State returns the state of the subscription uid, or false if it is not in the current table.
func (eng *Engine) State(uid string) (State, bool) {
	eng.mu.Lock()
	defer eng.mu.Unlock()
	r := eng.runners[uid]
	if r == nil {
		return State{}, false
	}
	s := r.state()
	s.DeadLetterFill = eng.Letters.Fill(r.log, uid)
	if one := eng.Tables.Current().Step(uid); one != nil && one.Full() != nil {
		s.Err = one.Full()
	}
	return s, true
}

// Err returns an error that lists the subscriptions that currently cannot receive records, or nil.
func (eng *Engine) Err() error {
	eng.mu.Lock()
	defer eng.mu.Unlock()
	var errs []error
	for _, r := range eng.runners {
		if err := r.state().Err; err != nil {
			errs = append(errs, fmt.Errorf("subscription %s of channel %s: %w", r.uid, r.log, err))
		}
	}
	return errors.Join(errs...)
}

// Totals returns the sums of State.InFlight and State.Parked over all subscriptions.
func (eng *Engine) Totals() (inFlight, parked int) {
	eng.mu.Lock()
	defer eng.mu.Unlock()
	for _, r := range eng.runners {
		s := r.state()
		inFlight += s.InFlight
		parked += s.Parked
	}
	return inFlight, parked
}

// maxConcurrentLags limits the concurrent Lag queries of one Statuses call.
const maxConcurrentLags = 32

// Statuses returns the status of each subscription that the given filter selects, in no particular order. It queries the backend
// for each subscription, and sets Status.Unknown if the query fails.
func (eng *Engine) Statuses(ctx context.Context, want func(*flow.Channel, *flow.Subscription) bool) ([]Status, error) {
	all := eng.wanted(want)
	if len(all) == 0 {
		return nil, nil
	}
	busy := eng.busy()
	sides, err := eng.sideLogsOf(ctx, all)
	var g errgroup.Group
	g.SetLimit(maxConcurrentLags)
	for i := range all {
		s := &all[i]
		if s.Subscription == nil {
			continue
		}
		s.State, _ = eng.State(s.Subscription.UID)
		s.Unanswered, s.Unjoined, s.Limited = eng.hooks.CountWaiting(s.Subscription.UID)
		if s.Unknown = err; err != nil {
			continue
		}
		g.Go(func() error {
			defer s.busy(busy[s.Subscription.UID], eng.overdue.Oldest(s.Subscription.UID))
			s.Unknown = s.measure(ctx, eng.Backend, sides[sidelog.Group{Log: s.Channel.LogName(), UID: s.Subscription.UID}])
			return nil
		})
	}
	_ = g.Wait()
	eng.markStalls(ctx, all)
	return all, ctx.Err()
}

func (eng *Engine) wanted(want func(*flow.Channel, *flow.Subscription) bool) (all []Status) {
	v := eng.Tables.Hold()
	defer v.Release()
	for _, c := range v.Table().Channels {
		if len(c.Subscriptions) == 0 && want(c, nil) {
			all = append(all, Status{Channel: c})
		}
		for _, s := range c.Subscriptions {
			if want(c, s) {
				all = append(all, Status{Channel: c, Subscription: s, Next: v.Step(s.UID).NextInPod()})
			}
		}
	}
	return all
}

// sideLogsOf returns the names of each subscription's side logs, except the logs of events retained for replay. If one of several
// brokers is down, its side logs are left out, and no error is returned.
func (eng *Engine) sideLogsOf(ctx context.Context, all []Status) (map[sidelog.Group][]string, error) {
	groups := make([]sidelog.Group, len(all))
	for i := range all {
		groups[i].Log = all[i].Channel.LogName()
	}
	names, err := eng.Sides.ListOf(ctx, groups)
	if err != nil && names == nil && !errors.Is(err, errors.ErrUnsupported) {
		return nil, err
	}
	of := make(map[sidelog.Group][]string)
	for _, name := range names {
		if backend.IsRetained(name) {
			continue // logs of retained events can be numerous, and are not backlog
		}
		log, uid, _, _ := backend.ParseSideLog(name)
		of[sidelog.Group{Log: log, UID: uid}] = append(of[sidelog.Group{Log: log, UID: uid}], name)
	}
	return of, nil
}

// measure counts the records left in the log and in the named side logs.
func (s *Status) measure(ctx context.Context, b backend.Admin, sides []string) error {
	lag, err := b.Lag(ctx, s.Channel.LogName(), s.Subscription.UID)
	if err != nil {
		return err
	}
	beside, err := sidelog.LagsOf(ctx, b, sides)
	s.Waiting, s.Later, s.Kept = beside.Waiting.Records, beside.Later.Records, beside.Kept
	s.Unsettled = sidelog.Sum(lag, beside.Waiting) // delayed events do not count as backlog
	return err
}

// Here returns how many events the step is processing or has yet to process, regardless of which step's log holds them.
func (s *Status) Here() int64 { return max(s.Attempts, s.Unsettled.Records-s.Passed+s.Arrived) }

// busyStep counts a step's attempts in flight.
type busyStep struct {
	attempts, passed, arrived int64
	since, until, due         time.Time
}

// busy returns this process's attempts in flight, keyed by step UID.
func (eng *Engine) busy() map[string]*busyStep {
	all, v := make(map[string]*busyStep), eng.Tables.Current()
	of := func(uid string) *busyStep {
		if all[uid] == nil {
			all[uid] = new(busyStep)
		}
		return all[uid]
	}
	eng.UnderWay(func(u *UnderWay) {
		if u.Leg != flow.ToStep {
			return
		}
		uid := u.Subscription.UID
		if s := v.Step(uid); s != nil {
			uid = s.Sibling(u.identity).UID // count the call at the step's current subscription, in case the flow has changed
		}
		at, since, due := of(uid), u.Start, u.Due
		if u.Record != uid {
			at.arrived++
			of(u.Record).passed++
			due = u.Start
		}
		at.due = sidelog.Older(at.due, due)
		if u.Called.IsZero() {
			return // the attempt is still waiting for a slot
		}
		at.attempts++
		at.since = sidelog.Older(at.since, since)
		if u.Timeout > 0 {
			at.until = sidelog.Older(at.until, u.Called.Add(u.Timeout))
		}
	})
	return all
}

// busy adds this process's in-flight calls to s. It also corrects the time of the oldest unfinished event. The backend's value can be too
// recent, because an event is stored anew when it waits for a retry.
func (s *Status) busy(b *busyStep, oldest time.Time) {
	if b != nil {
		s.Attempts, s.Since, s.Until, s.Passed, s.Arrived = b.attempts, b.since, b.until, b.passed, b.arrived
		oldest = sidelog.Older(oldest, b.due)
		if s.Passed >= s.Unsettled.Records {
			s.Unsettled.Oldest = time.Time{}
		}
	}
	if s.Here() > 0 {
		s.Unsettled.Oldest = sidelog.Older(s.Unsettled.Oldest, oldest)
	}
}

// Window is the fraction of a subscription's in-flight window that this process uses, from 0 to 1.
type Window struct {
	Subscription *flow.Subscription
	Used         float64
}

// Windows returns the subscriptions that use at least the fraction minShare of their in-flight window. It ignores events that
// wait for a sink, for a retry, or for a step's rate or concurrency limit.
func (eng *Engine) Windows(minShare float64) (all []Window) {
	used := make(map[string]float64)
	eng.mu.Lock()
	for uid, r := range eng.runners {
		n := r.inFlight.Load() - r.stuck.Load() - r.waiting.Load()
		if share := float64(n) / float64(cap(r.slots)); share >= minShare {
			used[uid] = share
		}
	}
	eng.mu.Unlock()
	if len(used) == 0 {
		return nil
	}
	v := eng.Tables.Hold()
	defer v.Release()
	for uid, share := range used {
		if s := v.Step(uid); s != nil && s.Kind == flow.CallsURL && !s.Limited() {
			all = append(all, Window{s.Subscription, share})
		}
	}
	return all
}

// Shadows returns all steps that have a shadow, in no particular order.
func (eng *Engine) Shadows() []shadow.Shadowed {
	v := eng.Tables.Hold()
	defer v.Release()
	return eng.shadows.List(v)
}
