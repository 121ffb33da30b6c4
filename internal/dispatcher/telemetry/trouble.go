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
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// trouble knows which steps fail, and which events wait or were lost because of that. hop and
// end only count. logDue writes the lines, once a second while there is something to tell.
//
//	failed hop, or event that failed for good --> failingTarget --> logDue --> "step caption of default/pics answers 500; ..."
//	successful hop                            --> failingTarget --> logDue --> "... is well again after 6m2s; ..."
type trouble struct {
	logger *slog.Logger
	// lost is told whenever a line about events without a dead letter sink is due; nil: nobody is.
	lost func(Lost)
	seed maphash.Seed
	// open is how many failing targets there are. It is 0 when all is well, and then a hop
	// costs one load.
	open atomic.Int64

	mu      sync.Mutex
	targets map[target]*failingTarget
	failing budget.Usage // of targets
	waiting budget.Usage // events known to wait, of all targets
	lines   int          // lines written by the present logDue
	timer   *time.Timer
	closed  bool
}

// Limits on the remembered trouble, with the reserve of package fair.
const (
	// maxWaiting events are known one by one; more are not counted.
	maxWaiting = 100_000
	// maxFailingTargets bounds the failing targets that are remembered.
	maxFailingTargets = 20_000
	// overdue is how long an event may be overdue before another process is assumed to have
	// taken it.
	overdue = 2 * time.Minute
)

// Lost are events that failed for good and went to no dead letter sink.
type Lost struct {
	// Channel and Subscription are "namespace/name".
	Channel, Subscription string
	// Why is the rest of a sentence: "step pay of shop/orders answers 500".
	Why string
	// Events so many. Kept ones can be sent again; the others are dropped.
	Events int
	Kept   bool
}

// target is one destination of a subscription.
type target struct {
	uid string
	leg channel.Leg
}

// failingTarget is a target that fails, or did so not long ago.
type failingTarget struct {
	namespace string
	what      string // "step caption of default/pics"
	dest      string // its address
	lost      Lost   // names alone
	attrs     []any
	fault     string    // the last one: "answers 500"
	event     string    // the last event that failed
	failed    int       // failed attempts since the trouble began
	passed    int       // events that waited and got through
	since     time.Time // when the trouble began
	last      time.Time // something was wrong
	succeeded bool      // the last attempt succeeded

	waiting map[uint64]time.Time // events, and when they are tried again

	logged   bool      // it was logged that it fails
	loggedAt time.Time // when the last line was written
	logAt    time.Time // when the next line is due; trouble that lasts is logged sooner
	pause    int       // index of pauses, for the next line

	final finalFailures
}

// finalFailures counts the events that failed for good, by outcome.
type finalFailures struct {
	fault    string
	event    string // the ID of the last one
	all      [3]int // since the trouble began: see failureIndex
	unlogged [3]int
	logAt    time.Time
	pause    int
}

// failureIndex returns the index of an ending in the counts of finalFailures, or -1 if it is no
// failure.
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
	if h.IsTaskCall() && h.Pause <= 0 { // its workflow deals with a failure, or fails in a hop of its own
		err = nil
	}
	if err == nil && t.open.Load() == 0 {
		return
	}
	if errors.Is(err, channel.ErrStopped) || errors.Is(err, context.Canceled) {
		return // nobody's fault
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
	if s.dest != h.Dest { // after an edit the subscription calls another step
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

// add makes a target; nil if there are too many.
func (t *trouble) add(at target, namespace string) *failingTarget {
	if t.closed || !t.failing.Take(namespace, 1, maxFailingTargets) {
		return nil
	}
	s := &failingTarget{namespace: namespace, waiting: make(map[uint64]time.Time)}
	t.targets[at] = s
	t.open.Store(int64(len(t.targets)))
	if t.timer == nil {
		t.timer = time.AfterFunc(logEvery, t.logDue)
	}
	return s
}

// passed notes an attempt that went well.
func (t *trouble) passed(s *failingTarget, h *channel.Hop) {
	s.succeeded = true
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

// id tells events apart.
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
	// An event fails for good at the step, or when the step's answer is passed on.
	s := t.targets[target{e.UID, channel.ToStep}]
	if r := t.targets[target{e.UID, channel.ToReply}]; s == nil || r != nil && r.last.After(s.last) {
		s = r
	}
	if e.Cause == channel.StepRemoved {
		s = t.removedStep(e)
	}
	if s != nil {
		s.final.all[i]++
		s.final.unlogged[i]++
	}
}

// removedStep returns the target that counts events whose step was removed: no attempt has failed for them.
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

// close logs the failures that were not logged yet, and ends.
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
