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

// Status is a subscription's backlog, and whether this process makes progress with it.
type Status struct {
	Channel *flow.Channel
	// Subscription is nil for a channel that has none. Then the other fields are zero.
	Subscription *flow.Subscription
	// Backlog has no Retained, which would take longer to find out.
	sidelog.Backlog
	// Waiting is how many records of Unsettled wait in side logs until they are due.
	Waiting int64
	// Later is how many events are to be delivered later. They are not in Backlog.
	Later int64
	// Unanswered runs wait for a late answer of the step, and Unjoined ones in its join. They are not in Backlog, and are
	// 0 unless this process leads the join.
	Unanswered, Unjoined int64
	// Limited ones wait for a limit by key, and are counted in the same way.
	Limited int64
	// Attempts of this process are under way at the step. They began at Since and later, and no timeout ends them
	// before Until; zero: there is none.
	Attempts     int64
	Since, Until time.Time
	// Passed counts the events of Unsettled that are at later steps already. Arrived counts the
	// events at this step that are stored for an earlier step. See Here.
	Passed, Arrived int64
	// Unknown is why the backend did not tell the numbers above, or nil.
	Unknown error
	// State is the subscription's in this process.
	State State
	// Next is the subscription whose step follows in the same pod, if a pod has both steps. nil: the
	// answer always leaves the pod.
	Next *flow.Subscription
}

// State of a subscription in this process.
type State struct {
	// Err is why records cannot be received just now, or nil.
	Err error
	// InFlight is how many records are being worked on, including waiting events that are due now.
	// Parked is how many of them wait for a dead letter sink or for the backend.
	InFlight, Parked int
	// DeadLetterFill is the share of the room for dead letters that is used, as far as this process has
	// looked. From 1 on the subscription is paused, and Err is a DeadLettersError. It is 0 where the
	// oldest are removed instead.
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

// Err tells which subscriptions cannot receive just now, or nil.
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

// Totals returns the records in flight over all subscriptions, and how many of them are Parked, as in State.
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

// lagsAtOnce bounds the questions to the backend that are under way.
const lagsAtOnce = 32

// Statuses returns the status of each subscription that is wanted, in no particular order. It asks the
// backend for each, and lists them also if that does not answer.
func (eng *Engine) Statuses(ctx context.Context, want func(*flow.Channel, *flow.Subscription) bool) ([]Status, error) {
	all := eng.wanted(want)
	if len(all) == 0 {
		return nil, nil
	}
	busy := eng.busy()
	sides, err := eng.sideLogsOf(ctx, all)
	var g errgroup.Group
	g.SetLimit(lagsAtOnce)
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

// sideLogsOf returns the subscriptions' side logs with undelivered events, by group. If one of several
// brokers is away, it returns the side logs on the others; the numbers on the missing broker are Unknown.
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
			continue // there may be many, and only a replay reads them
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
	s.Unsettled = sidelog.Sum(lag, beside.Waiting) // without the delayed events, which are no backlog
	return err
}

// Here returns how many events are at the step or wait for it, whichever step's log has them.
func (s *Status) Here() int64 { return max(s.Attempts, s.Unsettled.Records-s.Passed+s.Arrived) }

// busyStep counts a step's attempts under way.
type busyStep struct {
	attempts, passed, arrived int64
	since, until, due         time.Time
}

// busy returns each step's attempts under way in this process, by UID.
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
			uid = s.Sibling(u.identity).UID // an edit may have moved the step during the call
		}
		at, since, due := of(uid), u.Start, u.Due
		if u.Record != uid {
			at.arrived++
			of(u.Record).passed++
			due = u.Start
		}
		at.due = sidelog.Older(at.due, due)
		if u.Called.IsZero() {
			return // it waits for a place
		}
		at.attempts++
		at.since = sidelog.Older(at.since, since)
		if u.Timeout > 0 {
			at.until = sidelog.Older(at.until, u.Called.Add(u.Timeout))
		}
	})
	return all
}

// busy adds the step's attempts under way, and corrects since when its oldest event is due: the
// backend knows when its record was stored, which is later for an event that was tried before.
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

// Window is the used share of a subscription's window in this process, from 0 to 1.
type Window struct {
	Subscription *flow.Subscription
	Used         float64
}

// Windows returns the windows whose used share is at least minShare. It does not count events that wait for
// a sink, for their next attempt, or for their turn at a step that takes few events at a time.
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
