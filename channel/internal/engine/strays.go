package engine

import (
	"hash/crc32"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// When an ordered Sequence is edited, a stored event may be in the wrong step's log, and have to move. We call such an event a stray.
// Moving strays must not reorder the events of a key. The further along the Sequence an event is, the older it is. Hence three rules:
//
//   - An event waits while a later step's log has a stray with the same key, so the oldest events move first. This cannot deadlock, because
//     each step waits only for later steps.
//   - A stray is appended to the log of its new step. If that is the first step, the stray is delivered before newly posted events.
//   - A newly posted event also waits for strays in the first log, and for events that still follow an old flow version. The latter may
//     visit the steps in a different order, so the new event could overtake them.
//
// Each log may be consumed by a different process, so a process has to read the other logs to find strays. It reads them once after startup
// or an edit, and repeatedly while events wait for strays.

// aheadHeader marks a record that was moved back to its Sequence's first log because the flow was edited.
const aheadHeader = "sidestep-ahead"

// After a flow edit, an event may have to pause so that older events with its key can go first. These bound that pause. The event must
// spend the pause in the side log, not in memory, and only a pause longer than ShortWait is sure to put it there.
const (
	minStrayPause = ShortWait + editPoll
	maxStrayPause = 15 * time.Second
)

// maxAnswerWait limits how long an answer waits for strays in a suspended runner, which holds up the partition's other keys meanwhile.
const maxAnswerWait = time.Minute

// strays caches which keys have stray events: events that a flow edit may have left in the wrong step's log. See findStrays.
type strays struct {
	none atomic.Uint64 // the configuration version (table epoch) in which no stray events were found

	turn         chan struct{}   // a lock for the fields below
	keys         map[uint32]bool // hashes of the keys that must wait; if the value is false, only newly posted events wait
	edited       time.Time       // the time of the flow edit that the map above applies to
	since, again time.Time       // when the logs were first read for that edit, and when they may be read again
}

func hashOfKey(key string) uint32 { return crc32.ChecksumIEEE([]byte(key)) }

// isAhead reports whether a flow edit moved r back to its Sequence's first log. Such a record is older than the newly posted events in that
// log, so it must be delivered ahead of them.
func isAhead(r *backend.Record) bool {
	if text, _, queued := strings.Cut(flow.HeaderValue(r, numberHeader), ";"); queued {
		number, _ := strconv.ParseUint(text, 10, 64)
		return number < aheadBelow
	}
	return flow.HeaderValue(r, aheadHeader) != ""
}

// keepsOrderAt reports whether the task's event has a key, and s is a step of an ordered Sequence.
func (t *task) keepsOrderAt(s *flow.Step) bool {
	return t.r.order != nil && t.in.rec.Key != "" && inOrderedSequence(s)
}

func inOrderedSequence(s *flow.Step) bool {
	return s.Channel.Ordered && s.Part.Flow != "" && !s.Part.Parallel
}

// awaitStrays keeps a key's events in order after a flow edit. The edit may have left older events with the same key in the wrong step's
// log. Until they have moved, awaitStrays tells the task to wait. Otherwise it returns the zero Outcome.
func (t *task) awaitStrays(s *flow.Step) Outcome {
	o, began := t.checkStrays(s), time.Now()
	// An edit that shortens the Sequence suspends the runners of the lost positions, which then cannot queue an answer. So the answer waits
	// here, like a call that takes longer. Giving its record back would discard it.
	for o.Verdict != Undecided && t.at.Leg == flow.ToReply && t.queue.orderAt(s).main.suspended.Load() {
		if time.Since(began) > maxAnswerWait || t.r.eng.fetching.Err() != nil || !sleep.For(t.r.work, editPoll) {
			break
		}
		o = t.checkStrays(s)
	}
	return o
}

func (t *task) checkStrays(s *flow.Step) Outcome {
	if !t.keepsOrderAt(s) {
		return Outcome{}
	}
	o := t.queue.orderAt(s)
	if l := t.queue.lockAt(s); l != nil && !t.isEditedSinceLock(l) {
		return Outcome{} // the check at the chain's first step has covered all later logs
	}
	if o == nil || o.strays.none.Load() == t.view.Epoch() || t.at.Leg == flow.ToSpill ||
		!o.usable() || t.r.eng.Sides.IsShut() || t.in.view().IsRedriven() {
		return Outcome{}
	}
	x := &o.strays
	x.turn <- struct{}{}
	defer func() { <-x.turn }()
	if edited := t.r.eng.Edits(s.UID).Last; x.since.IsZero() || !edited.Equal(x.edited) {
		x.keys, x.edited, x.since, x.again = nil, edited, time.Now(), time.Time{}
	}
	waits := func() bool {
		all, found := x.keys[hashOfKey(t.in.rec.Key)]
		return x.keys == nil || all || found && !isAhead(&t.in.rec.Record)
	}
	if began := time.Now(); waits() && !began.Before(x.again) {
		rest := editPoll
		// A failed search has mostly waited for the backend, and all keys stand still until a search succeeds. So it earns no long rest.
		if x.keys = t.findStrays(s); x.keys != nil {
			rest = max(rest, readRest*time.Since(began))
		}
		x.again = time.Now().Add(rest)
	}
	if waits() {
		return WaitFor(max(min(time.Since(x.since)/8, maxStrayPause), minStrayPause, time.Until(t.at.Tried.NotBefore)))
	}
	if len(x.keys) == 0 {
		x.none.Store(t.view.Epoch())
	}
	return Outcome{}
}

// findStrays searches the logs of the steps after s for events that a flow edit may have left in the wrong log. It returns the hashes of
// their ordering keys (see strays.keys), or nil if a log cannot be read.
func (t *task) findStrays(s *flow.Step) map[uint32]bool {
	v, first, keys := t.r.eng.Tables.Current(), s.Part.Number == 0, map[uint32]bool{}
	var steps []*flow.Step
	for at := range v.Steps() {
		if inOrderedSequence(at) && at.Namespace == s.Namespace && at.Part.Flow == s.Part.Flow && (first || at.Part.Number > s.Part.Number) {
			steps = append(steps, at)
		}
	}
	slices.SortFunc(steps, func(a, b *flow.Step) int { return a.Part.Number - b.Part.Number })
	ctx := t.r.session
	if t.at.Leg == flow.ToReply {
		ctx = t.r.work // an answer outlasts its runner's session: see awaitStrays
	}
	defer func() { // another process may have moved a stray into one of the logs
		for _, at := range steps {
			if o := t.r.eng.chains.orderOf(at.Channel, t.in.rec.Key); o != nil && at.UID != s.UID {
				o.stored.forget()
			}
		}
	}()
	if first && len(v.Versions(s)) > 1 {
		steps = slices.Repeat(steps, 2) // read all logs twice, because a stray may move to a log that has just been read
	}
	for _, at := range steps {
		g := sidelog.Group{Log: at.Channel.LogName(), UID: at.UID}
		for partition := range max(at.Channel.Partitions, 1) {
			queues := sidelog.Queues(partition)
			if at.Channel.Partitions == s.Channel.Partitions && queues != t.r.order.purpose {
				continue
			}
			for _, in := range []sidelog.Source{{Group: g, Name: backend.Partition(g.Log, partition)}, {Group: g, Name: sidelog.Name(at, queues), Purpose: queues}} {
				for rec, err := range t.r.eng.Sides.Unsettled(ctx, in, backend.Position{}) {
					if err != nil {
						return nil
					}
					run, _ := flow.StoredRun(&rec.Record)
					were, key, later := flow.RecordedSteps(&rec.Record), hashOfKey(rec.Key), at.UID != s.UID
					if stray := later && !at.Unedited(were, flow.Way{}); stray || first && (isAhead(&rec.Record) || later && !at.Unedited(were, run.Way)) {
						keys[key] = keys[key] || stray
					}
				}
			}
		}
	}
	return keys
}

// isEditedSinceLock also checks the task's own table, because an edit may have been undone.
func (t *task) isEditedSinceLock(l *keyLock) bool {
	return t.view.HasEdited(l.step) || t.r.eng.Tables.Current().HasEdited(l.step)
}

// noteStray handles a flow edit that happened while the task ran. The task followed the old flow, so it may have stored its event in what
// is now the wrong log. noteStray makes the next event with the same key check the logs first, so that it does not overtake this event.
func (t *task) noteStray(ending flow.Ending) {
	if t.view == nil {
		return
	}
	s, now := t.view.Step(t.r.uid), t.r.eng.Tables.Current()
	if s == nil || !t.keepsOrderAt(s) {
		return
	}
	stray, moved := now != t.view && now.HasEdited(s), ending == flow.Spilled
	if locks := t.queue.locks; len(locks) > 0 { // without an edit, a chain spills its event into the right log
		stray, moved = stray || t.isEditedSinceLock(&locks[0]), false
	}
	if stray || moved && s.Part.Number == 0 {
		x, key := &t.r.order.strays, hashOfKey(t.in.rec.Key)
		x.turn <- struct{}{}
		defer func() { <-x.turn }()
		if x.none.Store(0); x.keys != nil {
			x.keys[key] = x.keys[key] || stray
		}
	}
}
