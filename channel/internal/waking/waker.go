package waking

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

const (
	// tick is the Waker's time resolution. For example, a forecast that leaves nothing to wake later is not repeated within a tick.
	tick = 100 * time.Millisecond
	// headStart delays the request that wakes a step, in case the event itself gets there first.
	headStart = 25 * time.Millisecond
	// wakeTimeout limits a wake-up request. It is long because a GET waits for the server to start.
	wakeTimeout = 5 * time.Minute
	// maxOutliving limits the wake-up timers per namespace that keep running after their call has returned. See Visit.Outlive.
	maxOutliving = 1024
)

// Deps holds a Waker's dependencies. Nothing is woken unless the Sender is an egress.Waker.
type Deps struct {
	Tables *flow.Tables
	Sender egress.Sender
	Logger *slog.Logger
}

// Waker wakes steps ahead of their events. It is safe for concurrent use.
type Waker struct {
	Deps
	// Off turns waking off. Cold starts are still measured.
	Off   atomic.Bool
	graph atomic.Pointer[graph]

	building sync.Mutex // guards scales, and is locked before mu
	scales   map[string]flow.Scale

	mu        sync.Mutex // guards the fields below, and all habits, sleepers and visits
	outliving map[string]int
	cancels   map[*sleeper]context.CancelFunc // cancels the wake-ups in flight; nil after Stop
	running   sync.WaitGroup
}

// New returns a Waker that knows no flows. The caller must Stop it.
func New(deps Deps) *Waker {
	w := &Waker{Deps: deps, outliving: map[string]int{}, cancels: map[*sleeper]context.CancelFunc{}}
	w.graph.Store(new(graph))
	return w
}

// Stop cancels the wake-up requests in flight, and waits for them to return.
func (w *Waker) Stop() {
	w.mu.Lock()
	for _, cancel := range w.cancels {
		cancel()
	}
	w.cancels = nil
	w.mu.Unlock()
	w.running.Wait()
}

// Follow rebuilds the graph from the current table.
func (w *Waker) Follow() {
	w.building.Lock()
	defer w.building.Unlock()
	w.rebuild()
}

func (w *Waker) rebuild() {
	_ = panics.Contain(w.Logger, func() error { // a panic is logged, and the previous graph stays in use
		w.graph.Store(build(w.Tables.Current(), w.graph.Load(), w.scales))
		return nil
	})
}

// SetScales replaces the scales of all Knative Services. The keys are hosts that begin with "name.namespace". The Waker keeps the map.
func (w *Waker) SetScales(scales map[string]flow.Scale) {
	w.building.Lock()
	defer w.building.Unlock()
	same := maps.EqualFunc(scales, w.scales, func(a, b flow.Scale) bool { return a.Host == b.Host && a.StandIn == b.StandIn })
	if w.scales = scales; !same {
		w.rebuild()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range w.graph.Load().sleepers {
		s.setScale(scales[s.host], time.Now())
	}
}

// Calls implements engine.Waker.
func (w *Waker) Calls(s *flow.Step, leg flow.Leg, e *event.Event, again bool, called *atomic.Int64) engine.Visit {
	if nodes := w.graph.Load().nodes; len(nodes) > 0 {
		if v := w.visit(key{uid: s.UID, leg: leg}, e, again, called); v != nil {
			return v
		}
	}
	return nil
}

// Knows reports whether the Waker makes predictions for this version of workflow s. If not, the run can skip TaskCalls and Chose. Knows
// returns false on a nil Waker.
func (w *Waker) Knows(s *flow.Step, definition string) bool {
	if w == nil {
		return false
	}
	n := w.graph.Load().nodes[key{uid: s.UID}]
	return n != nil && definitionOf(n.step) == definition
}

// TaskCalls tells the Waker that a workflow task is about to make a call. Set "again" for a retry. If the call is queued, *called must stay
// 0 until it is sent. The result may be nil.
func (w *Waker) TaskCalls(s *flow.Step, stage workflow.StageID, e *event.Event, again bool, called *atomic.Int64) *Visit {
	return w.visit(key{s.UID, inWorkflow, stage}, e, again, called)
}

// Chose records which branch a run took, to improve later forecasts. See workflow.Run.Chose.
func (w *Waker) Chose(s *flow.Step, stage workflow.StageID, choice int) {
	if n := w.graph.Load().nodes[key{s.UID, inWorkflow, stage}]; n != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		n.chose(choice)
	}
}

// Delayed implements engine.Waker. It wakes the servers that a delayed event will soon need, and returns how long the engine should wait
// before calling Delayed again. A timer of our own would be lost in a restart, and would fire even for a cancelled run.
func (w *Waker) Delayed(s *flow.Step, e *event.Event, left time.Duration) time.Duration {
	g := w.graph.Load()
	whole := g.nodes[key{uid: s.UID}]
	if whole == nil || w.Off.Load() || !s.Unedited("", flow.WayOf(e)) {
		return left
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	f, returns := w.newForecast(), flow.ContextIn(e).Returns
	if e.Type != flow.StoredRunType {
		f.from(g, whole, before, left, returns)
	}
	for _, path := range flow.TasksOf(e) {
		switch n := g.nodes[sleepsAt(s, path)]; {
		case n == nil:
		case len(n.inner) > 0: // the run is waiting to retry a "try" task, so that task's calls are still ahead
			f.from(g, n, before, left, returns)
		default:
			f.from(g, n, after, left, returns)
		}
	}
	if next := w.wakeDue(f.calls, tick); len(f.calls) > 0 {
		return min(left, max(next+tick, margin)) // each check costs a write, so check at most once a second
	}
	return left
}

func (w *Waker) newForecast() *forecast {
	return &forecast{view: w.Tables.Current(), now: time.Now(), left: maxNodes, calls: map[*sleeper]expected{}}
}

// wakeDue wakes the servers that must start now to be ready for their predicted calls, and deletes them from the map. It returns the time
// until the next wake-up. The argument "age" is how old the predictions are.
func (w *Waker) wakeDue(calls map[*sleeper]expected, age time.Duration) (next time.Duration) {
	for s, call := range calls {
		if due := call.in - s.lead() - age; due <= 0 {
			w.wake(call.node)
			delete(calls, s)
		} else if next == 0 || due < next {
			next = due
		}
	}
	return next
}

// wake starts n's server if it is asleep. w.mu must be held.
func (w *Waker) wake(n *node) {
	s := n.sleeper
	sender, able := w.Sender.(egress.Waker)
	if !able || w.cancels == nil || w.Off.Load() || n.target.Wake == egress.NoWake || w.cancels[s] != nil || !s.needsWaking(time.Now()) {
		return
	}
	var ways []egress.Activator
	if u, err := url.Parse(n.target.URL); err == nil && s.scale.Activators != nil && !n.byURL {
		ways = s.scale.Activators(u.Host)
	}
	if len(ways) == 0 {
		ways = []egress.Activator{{}}
	}
	ctx, cancel := context.WithTimeout(context.Background(), wakeTimeout)
	w.cancels[s] = cancel
	w.running.Go(func() {
		defer cancel()
		if sleep.For(ctx, headStart); !w.begin(ctx, s) {
			return
		}
		w.woken(s, panics.Contain(w.Logger, func() (err error) {
			for _, via := range ways {
				err = errors.Join(err, sender.Wake(ctx, n.target, via))
			}
			return err
		}))
	})
}

// begin records the start of a wake-up. It returns false if the wake-up was cancelled, as when a real call came first.
func (w *Waker) begin(ctx context.Context, s *sleeper) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if ctx.Err() != nil {
		delete(w.cancels, s)
		return false
	}
	if s.counts.Wakings++; !s.unusedAt.IsZero() {
		s.counts.Unused++
	}
	s.waking, s.asked, s.unusedAt = true, time.Now(), time.Now().Add(s.lead()+idleAfter)
	return true
}

// giveWay cancels the request that wakes a server, because a real call is about to be made. Otherwise the autoscaler would count both
// requests and start extra pods. w.mu must be held.
func (w *Waker) giveWay(s *sleeper) {
	// Do not cancel if the server has several revisions, because the real call wakes only one. Nor if we cannot see its pods and the
	// request is already in flight, because only the response tells us the startup time.
	if cancel := w.cancels[s]; cancel != nil && s.scale.Awake+s.scale.Asleep <= 1 && (s.scale.Host != "" || !s.waking) {
		cancel()
	}
}

func (w *Waker) woken(s *sleeper, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case errors.Is(err, context.Canceled):
	case err != nil:
		if s.counts.Failed++; s.counts.Failed == 1 {
			w.Logger.Warn("a step could not be woken ahead of its event; further failures are only counted", "namespace", s.namespace, "host", s.host, "error", err)
		}
	case s.scale.Host == "":
		if s.answered = time.Now(); s.answered.Sub(s.asked) >= minColdStart { // a faster answer means that the server was already awake
			s.started(s.answered)
		}
	}
	s.waking = false
	delete(w.cancels, s)
}
