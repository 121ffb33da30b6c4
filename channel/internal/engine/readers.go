package engine

import (
	"context"
	"errors"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// A subscription has one runner for each partition of its channel's log, and one for each side log with waiting events. On an
// ordered channel, the backend assigns each partition to one process, which also reads that partition's own side log:
//
//	partition's log         its runner                  its side log
//	ns/c                --> runner                 <--> ns/c//<uid>/retry-ordered
//	ns/c//partition/1   --> runner.partitions[0]   <--> ns/c//<uid>/retry-1-ordered
//
// Events without an ordering key wait in the same retry side logs as on an unordered channel. All partitions share those logs.

// A subscription's in-flight limit is split evenly among its partitions. On an ordered channel with many partitions, a process usually
// reads only a few of them, and would leave most of its limit unused. So there each partition gets at least 1/maxWindowShares of it.
const maxWindowShares = 4

// newReader returns a runner for one partition of a subscription's channel. eng.mu must be held.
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

// startPartitions starts a runner for each partition that lacks one. r is the first partition's runner. eng.mu must be held.
func (r *runner) startPartitions(s *flow.Step) {
	for i := len(r.partitions) + 1; i < s.Channel.Partitions; i++ {
		p := r.eng.newReader(s, i)
		r.partitions = append(r.partitions, p)
		p.start()
	}
}

// orderOf finds the partition that owns the side log with the given purpose, and returns that partition's ordering state, or nil. Call it
// on the runner of partition 0, with eng.mu held.
func (r *runner) orderOf(purpose string) *order {
	for _, p := range append([]*runner{r}, r.partitions...) {
		if p.order != nil && p.order.purpose == purpose {
			return p.order
		}
	}
	return nil
}

// foundSides starts readers for the listed side logs. "all" is false if a broker did not respond, so that some may be missing.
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

// ReadSides starts runners for the named side logs. It skips a log if its subscription is unknown, or if it is not a log of
// waiting events.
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

// startSide starts the runner of a side log of waiting events, if none is running. It ignores other logs. eng.mu must be held.
func (r *runner) startSide(purpose string) {
	// A join has two side logs: an inbox for arriving events, and a journal of waiting events. Start the inbox reader if we find either.
	// There may be only a journal, because an empty inbox is not recreated when the logs move to another backend.
	if purpose == sidelog.JoinInbox || purpose == sidelog.JoinJournal {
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
			return // the side log's partition is not in the table yet
		}
	}
	side := r.eng.newRunner(r.uid, r.log, r.namespace, r.eng.Window)
	side.source, side.sideLog, side.maxWait, side.removed = backend.SideLog(r.log, r.uid, purpose), true, longest, r.removed
	side.broker = r.broker // a side log can hold Broker records too, if the Broker changed backend while it was paused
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

// leave stops the runner of a deleted side log. It is called on the runner's own goroutine.
func (r *runner) leave() {
	_, _, purpose, _ := backend.ParseSideLog(r.source)
	r.eng.mu.Lock()
	defer r.eng.mu.Unlock()
	if main := r.eng.runners[r.uid]; main != nil && main.sides[purpose] == r {
		delete(main.sides, purpose)
	}
	r.stop()
}

// TryNow immediately retries the events that are backing off at the subscriptions that the callback selects, and returns the
// number of events. It does not affect events in the key queues of an Ordered channel, or events scheduled for later delivery.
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

// SetBesideOlderRelease turns compatibility mode on or off. Turn it on before an older Sidestep release reads the same logs. Retry side
// logs are then neither written nor read, and events wait in memory instead. Use RollBack to recover the events that are already in those
// logs. Dead letters are stored as usual.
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
			side.suspend() // attempts in flight still finish
		}
		r.sides = nil
	}
}
