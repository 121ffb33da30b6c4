package telemetry

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// trouble logs failing steps, and how many events wait or were lost because of them. Its methods hop and end only update
// counters. logDue writes the log lines, once a second while any failure is tracked.
//
//	failed attempt, or permanent failure --> failingTarget --> logDue --> "step caption of default/pics answers 500; ..."
//	successful attempt                   --> failingTarget --> logDue --> "... is well again after 6m2s; ..."
type trouble struct {
	logger *slog.Logger
	// lost is an optional callback for events that failed permanently and reached no dead letter sink. It runs when they are logged.
	lost func(Lost)
	seed maphash.Seed
	// open mirrors len(targets), so that a successful delivery can skip the lock while nothing is failing.
	open atomic.Int64

	mu      sync.Mutex
	targets map[target]*failingTarget
	failing budget.Usage // number of tracked targets per namespace
	waiting budget.Usage // number of tracked waiting events per namespace
	lines   int          // log lines that were due in the current call of logDue
	timer   *time.Timer
	closed  bool
}

// Limits on failure tracking. Each maximum has another 50% in reserve, so that one namespace cannot crowd out the others.
const (
	// maxWaiting limits how many events we track while they wait for a retry. Further events are not counted.
	maxWaiting = 100_000
	// maxFailingTargets limits how many failing targets are tracked.
	maxFailingTargets = 20_000
	// overdue is how late a retry may be before another process is assumed to have taken the event.
	overdue = 2 * time.Minute
)

// Lost describes events that failed permanently and reached no dead letter sink.
type Lost struct {
	// Channel and Subscription are "namespace/name".
	Channel, Subscription string
	// Why gives the reason as a clause, such as "step pay of shop/orders answers 500".
	Why string
	// Events is the number of events. If Kept is true, they are stored and can be redriven. Otherwise they were dropped.
	Events int
	Kept   bool
	// SinkFailed means that the step has an unrepeatable dead letter sink, whose only call failed.
	SinkFailed bool
}

// FailedSink explains Lost.SinkFailed.
const FailedSink = "the call of the dead letter sink, which is not repeatable and may have acted, failed or was cut off"

// target identifies a subscription's step, reply address or dead letter sink.
type target struct {
	uid string
	leg channel.Leg
}

// failingTarget is a target that is failing or failed recently.
type failingTarget struct {
	namespace string
	what      string // for example "step caption of default/pics"
	dest      string // the target's address
	lost      Lost   // template with only Channel, Subscription and SinkFailed set
	attrs     []any
	fault     string    // the latest failure, for example "answers 500"
	event     string    // ID of the last event that failed
	failed    int       // failed attempts since the trouble began
	passed    int       // events that succeeded on a retry
	since     time.Time // when the trouble began
	last      time.Time // time of the latest failure
	succeeded bool      // the last attempt succeeded
	replaced  bool      // the last success was at a new address, because the flow was edited

	waiting map[uint64]time.Time // next retry time, keyed by event hash

	logged   bool      // the current failure has been logged
	loggedAt time.Time // when the last line was written
	logAt    time.Time // when the next line is due; a new failure that persists is logged sooner
	pause    int       // index into pauses, the growing delays between repeated log lines

	final finalFailures
}

// finalFailures counts the events that failed permanently, by outcome.
type finalFailures struct {
	fault    string
	event    string // ID of the last event that failed
	all      [3]int // totals since the failures began, indexed by failureIndex
	unlogged [3]int
	logAt    time.Time
	pause    int
}

// failureIndex returns an ending's index in the counters of finalFailures, or -1 if the ending is not a failure.
func failureIndex(e channel.Ending) int {
	switch e {
	case channel.DeadLettered:
		return 0
	case channel.Kept:
		return 1
	case channel.Dropped:
		return 2
	case channel.Completed, channel.Replied, channel.Spilled, channel.Poisoned, channel.GivenBack, channel.SetAside:
	}
	return -1
}

func newTrouble(l *slog.Logger) *trouble {
	return &trouble{logger: l, seed: maphash.MakeSeed(), targets: make(map[target]*failingTarget)}
}

func (t *trouble) hop(h *channel.Hop) {
	err := h.Result.Err
	// Ignore a workflow's failed call if no retry follows. The workflow may catch the error, and an uncaught error is reported separately.
	if h.IsTaskCall() && h.Pause <= 0 {
		err = nil
	}
	if err == nil && t.open.Load() == 0 {
		return
	}
	if errors.Is(err, channel.ErrStopped) || errors.Is(err, context.Canceled) {
		return // a shutdown or cancellation is not the target's fault
	}
	at := target{h.Subscription.UID, h.Leg}
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.targets[at]
	if err == nil {
		if s != nil {
			t.passed(s, h)
		}
		return
	}
	if s == nil {
		if s = t.add(at, h.Channel.Namespace); s == nil {
			return
		}
	}
	if s.dest != h.Dest { // refresh the log texts if the target is new or its address has changed
		s.dest, s.what, s.attrs = h.Dest, subject(h), attrs(h)
		s.lost.Channel, s.lost.Subscription = h.Channel.Namespace+"/"+h.Channel.Name, h.Subscription.Namespace+"/"+h.Subscription.Name
	}
	if s.since.IsZero() {
		s.since = now
	}
	s.last, s.succeeded, s.fault, s.event = now, false, fault(h), h.Event.ID
	s.failed++
	id := t.id(h)
	if _, ok := s.waiting[id]; h.Pause <= 0 {
		t.forget(s, id)
		s.final.fault, s.final.event = s.fault, s.event
	} else if ok || t.waiting.Take(s.namespace, 1, maxWaiting) {
		s.waiting[id] = now.Add(h.Pause)
	}
}

// add starts tracking a target. It returns nil if too many targets are tracked already.
func (t *trouble) add(at target, namespace string) *failingTarget {
	if t.closed || !t.failing.Take(namespace, 1, maxFailingTargets) {
		return nil
	}
	s := &failingTarget{namespace: namespace, waiting: make(map[uint64]time.Time)}
	t.targets[at] = s
	t.open.Store(int64(len(t.targets)))
	if t.timer == nil {
		t.timer = time.AfterFunc(logInterval, t.logDue)
	}
	return s
}

// passed records a successful attempt.
func (t *trouble) passed(s *failingTarget, h *channel.Hop) {
	s.succeeded, s.replaced = true, h.Dest != s.dest && h.Leg == channel.ToStep && h.Subscription.Workflow == nil
	if t.forget(s, t.id(h)) {
		s.passed++
	}
}

func (t *trouble) forget(s *failingTarget, id uint64) bool {
	if _, ok := s.waiting[id]; !ok {
		return false
	}
	delete(s.waiting, id)
	t.waiting.Add(s.namespace, -1)
	return true
}

// id hashes the source and ID of h's event.
func (t *trouble) id(h *channel.Hop) uint64 {
	return maphash.Comparable(t.seed, [2]string{h.Event.Source, h.Event.ID})
}

func (t *trouble) end(e *channel.End) {
	i := failureIndex(e.Ending)
	if i < 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	// The event failed either at the step or at the reply address. Blame whichever failed last.
	s := t.targets[target{e.UID, channel.ToStep}]
	if r := t.targets[target{e.UID, channel.ToReply}]; s == nil || r != nil && r.last.After(s.last) {
		s = r
	}
	if e.Cause == channel.StepRemoved {
		s = t.removedStep(e)
	}
	if s != nil {
		if sub := e.Subscription; sub != nil && e.Ending != channel.DeadLettered {
			s.lost.SinkFailed = sub.DeadLetter != nil && sub.DeadLetter.Unrepeatable && e.Cause != flow.OtherKey // OtherKey skips the sink
		}
		s.final.all[i]++
		s.final.unlogged[i]++
	}
}

// removedStep returns a placeholder target for counting the events that failed because their step was removed from the flow. No
// call was made for these events, so they have no real target.
func (t *trouble) removedStep(e *channel.End) *failingTarget {
	at := target{e.UID, channel.FromOutside}
	s := t.targets[at]
	if s == nil {
		namespace, name, _ := strings.Cut(e.Log, "/")
		if s = t.add(at, namespace); s == nil {
			return nil
		}
		flow, _ := adminapi.FlowOf(name)
		s.what, s.final.fault = "the step", "was removed from "+namespace+"/"+cmp.Or(flow, name)
		s.attrs, s.lost.Channel = []any{"channel", e.Log}, e.Log
		if e.Subscription != nil {
			s.lost.Subscription = e.Subscription.FullName()
		}
	}
	if s.last = time.Now(); e.Event != nil {
		s.final.event = e.Event.ID
	}
	return s
}

// close stops the timer, and logs the permanent failures that have not been logged yet.
func (t *trouble) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	if t.timer != nil {
		t.timer.Stop()
	}
	t.lines = 0
	now := time.Now()
	for _, s := range t.targets {
		t.logFinal(s, now)
	}
}
