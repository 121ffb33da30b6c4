package engine

import (
	"context"
	"errors"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// A subscription has a runner for each partition of its channel's log, and for each side log in which events wait.
// On an ordered channel a partition is led by whichever process the backend gives it to, and its waiting events are
// in a side log that the same process reads:
//
//	ns/c                --> runner                 <--> ns/c//<uid>/retry-ordered
//	ns/c//partition/1   --> runner.partitions[0]   <--> ns/c//<uid>/retry-1-ordered
//
// Events without an order wait in the side logs that all partitions share, as they always do.

// maxWindowShares limits into how many shares the window of an ordered channel is divided, one for each
// partition. With more partitions, other processes lead most of them.
const maxWindowShares = 4

// newReader makes a runner for a partition of a subscription's channel. It is called with eng.mu held.
func (eng *Engine) newReader(s *flow.Step, partition int) *runner {
	c := s.Channel
	shares := max(c.Partitions, 1)
	if c.Ordered {
		shares = min(shares, maxWindowShares)
	}
	r := eng.newRunner(s.UID, c.LogName(), c.Namespace, max(eng.Window/shares, 1))
	r.source, r.broker, r.removed = backend.Partition(c.LogName(), partition), c.Broker, s.Removed()
	if c.Ordered {
		r.keyTasks = new(keyTasks)
		if eng.Sides.Possible() && !c.Broker {
			r.order = newOrder(r, sidelog.Queues(partition))
		}
	}
	return r
}

// spread runs the partitions that are not run yet. It is called with eng.mu held, for the runner of
// the first.
func (r *runner) spread(s *flow.Step) {
	for i := len(r.partitions) + 1; i < s.Channel.Partitions; i++ {
		p := r.eng.newReader(s, i)
		r.partitions = append(r.partitions, p)
		p.start()
	}
}

// orderOf returns the order of the partition whose events wait in a side log, or nil. It is called
// with eng.mu held, for the runner of the first partition.
func (r *runner) orderOf(purpose string) *order {
	for _, p := range append([]*runner{r}, r.partitions...) {
		if p.order != nil && p.order.purpose == purpose {
			return p.order
		}
	}
	return nil
}

// foundSides is told of the side logs that there are: all of them, or the ones on the brokers that answer.
func (eng *Engine) foundSides(names []string, all bool) {
	eng.ReadSides(names...)
	eng.hooks.Recorder.Found(names)
	if !all {
		return
	}
	eng.Letters.Found(names)
	eng.mu.Lock()
	defer eng.mu.Unlock()
	for _, r := range eng.runners {
		r.sidesFound = true
	}
}

// ReadSides starts a runner for each of the side logs in which events wait, if the table has their
// subscription.
func (eng *Engine) ReadSides(names ...string) {
	eng.mu.Lock()
	defer eng.mu.Unlock()
	for _, name := range names {
		log, uid, purpose, _ := backend.ParseSideLog(name)
		if r := eng.runners[uid]; r != nil && r.log == log {
			r.startSide(purpose)
		}
	}
}

// startSide runs a side log of the subscription, unless it is run already or is not for waiting
// events. It is called with eng.mu held.
func (r *runner) startSide(purpose string) {
	if purpose == sidelog.JoinInbox || purpose == sidelog.JoinJournal { // a move leaves an empty inbox behind
		r.startInbox()
		return
	}
	longest, waits := sidelog.Waits(purpose)
	if !waits || r.sides[purpose] != nil || r.eng.closed || r.suspended.Load() || r.eng.Sides.IsShut() {
		return
	}
	var order *order
	if r.order != nil && sidelog.HasQueues(purpose) {
		if order = r.orderOf(purpose); order == nil {
			return // the table does not have its partition yet
		}
	}
	side := r.eng.newRunner(r.uid, r.log, r.namespace, r.eng.Window)
	side.source, side.sideLog, side.maxWait, side.removed = backend.SideLog(r.log, r.uid, purpose), true, longest, r.removed
	side.broker = r.broker // a move carries the records of a paused Broker into a side log
	if order != nil {
		side.keyTasks, side.order = new(keyTasks), order
		order.side.Store(side)
	} else {
		side.hurry = sidelog.NewHurry()
	}
	if r.sides == nil {
		r.sides = make(map[string]*runner)
	}
	r.sides[purpose] = side
	side.start()
}

// leave ends the runner of a side log that is gone. The runner's own goroutine calls it.
func (r *runner) leave() {
	_, _, purpose, _ := backend.ParseSideLog(r.source)
	r.eng.mu.Lock()
	defer r.eng.mu.Unlock()
	if main := r.eng.runners[r.uid]; main != nil && main.sides[purpose] == r {
		delete(main.sides, purpose)
	}
	r.stop()
}

// TryNow has the events that wait for another attempt at some subscriptions be tried at once, and returns how many
// they are. Events of an Ordered channel wait for their turn, and events that are to be delivered later for their
// time.
func (eng *Engine) TryNow(ctx context.Context, want func(*flow.Channel, *flow.Subscription) bool) (events int64, err error) {
	var sides []*runner
	chosen := eng.wanted(want)
	eng.mu.Lock()
	for _, s := range chosen {
		if s.Subscription == nil || eng.runners[s.Subscription.UID] == nil {
			continue
		}
		for purpose, side := range eng.runners[s.Subscription.UID].sides {
			if side.hurry != nil && !sidelog.IsLater(purpose) {
				sides = append(sides, side)
			}
		}
	}
	eng.mu.Unlock()
	for _, side := range sides {
		lag, wrong := eng.Backend.Lag(ctx, side.source, side.uid)
		if wrong != nil && !errors.Is(wrong, backend.ErrNotFound) {
			err = errors.Join(err, wrong)
		}
		if wrong == nil && lag.Records > 0 {
			events += lag.Records
			side.hurry.Ask(lag.Records)
			side.wake()
		}
	}
	return events, err
}

// SetBesideOlderRelease tells the Engine whether programs of an older release deliver from the
// same logs, or will soon. Then events wait in memory alone, and nothing is read from the side logs
// in which they would wait otherwise: RollBack can bring back the events that are there. Dead
// letters are kept as ever.
func (eng *Engine) SetBesideOlderRelease(is bool) {
	if !eng.Sides.Shut(is) {
		return
	}
	if !is {
		eng.Sides.Find()
		return
	}
	eng.mu.Lock()
	defer eng.mu.Unlock()
	for _, r := range eng.runners {
		for _, side := range r.sides {
			side.suspend() // running attempts are finished
		}
		r.sides = nil
	}
}
