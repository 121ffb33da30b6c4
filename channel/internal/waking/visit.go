package waking

import (
	"maps"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// Visit tracks one call. While the call is in flight, the Visit wakes the servers of later steps as they become due.
type Visit struct {
	w       *Waker
	key     key
	node    *node
	returns flow.Returns
	queue   *atomic.Int64 // points to 0 while a limit holds the call back; set to nil once the call is sent

	began    time.Time
	later    map[*sleeper]expected // the servers that will be woken later; nil before the first forecast
	timer    *time.Timer           // nil if there is nothing more to do
	outlives bool
}

func (w *Waker) visit(k key, e *event.Event, again bool, called *atomic.Int64) *Visit {
	n := w.graph.Load().nodes[k]
	if n == nil {
		return nil
	}
	v, now := &Visit{w: w, key: k, node: n, returns: flow.ContextIn(e).Returns}, time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	if n.sleeper != nil {
		w.giveWay(n.sleeper)
		n.sleeper.callBegins(now)
	}
	switch {
	case again: // wake nothing on a retry, or a failing step would keep later steps from scaling to zero
	case w.Off.Load(), !n.step.Unedited("", flow.WayOf(e)):
	case n.queued:
		v.queue, v.timer = called, time.AfterFunc(tick/2, v.ring)
	case v.returns != "" || now.Sub(n.settled) >= tick:
		if v.look(); v.timer == nil {
			n.settled = now
		}
	}
	return v
}

// look wakes the servers that must start now to be ready for the event. If others must start later, it sets a timer to look again. It makes
// a new forecast each time, because steps may have been paused since.
func (v *Visit) look() {
	f, g := v.w.newForecast(), v.w.graph.Load()
	if n := g.nodes[v.key]; n != nil {
		f.from(g, n, during, 0, v.returns)
	}
	if v.later == nil {
		v.later, v.began = f.calls, f.now
	}
	maps.DeleteFunc(v.later, func(s *sleeper, _ expected) bool { return f.calls[s].node == nil })
	if next := v.w.wakeDue(v.later, f.now.Sub(v.began)); len(v.later) > 0 {
		v.timer = time.AfterFunc(next, v.ring)
	} else if v.timer = nil; v.outlives {
		v.w.outliving[v.node.step.Channel.Namespace]--
	}
}

func (v *Visit) ring() {
	v.w.mu.Lock()
	defer v.w.mu.Unlock()
	switch {
	case v.timer == nil || v.w.cancels == nil:
	case v.queue != nil && v.queue.Load() == 0:
		v.timer.Reset(tick / 2)
	default:
		v.queue = nil
		_ = panics.Contain(v.w.Logger, func() error { v.look(); return nil }) // a panic is logged
	}
}

// Called implements engine.Visit.
func (v *Visit) Called(h *flow.Hop, took time.Duration, res *egress.Result) (coldStart time.Duration) {
	n := v.node
	if h.Subscription.UID != v.key.uid { // a later step in the same pod
		n = v.w.graph.Load().nodes[key{uid: h.Subscription.UID}]
	}
	if n == nil || egress.FoundNoPlace(res) {
		return 0
	}
	v.w.mu.Lock()
	defer v.w.mu.Unlock()
	if took -= res.Waited; n.sleeper != nil && n == v.node {
		coldStart = n.sleeper.callEnded(h.Start.Add(res.Waited), took, n.took.least(), res.Err == nil)
	}
	if res.Err == nil && coldStart < took {
		n.took.add(took - coldStart)
	}
	switch {
	case v.key.leg != flow.ToStep, res.Err != nil && !h.Final:
	case res.Reply != nil && engine.UntilDue(res.Reply) == 0, res.Err == nil && h.Pod != "" && n.step.NextInPod() != nil:
		n.chose(goesOn) // within a pod, assume that the step answered, because pods report only the last answer
	default:
		n.chose(staysBehind)
	}
	return coldStart
}

// Outlive keeps End from cancelling the Visit's wake-up timer. Use it when a run is stored to wait for an answer, because the run will
// still need its later steps.
func (v *Visit) Outlive() {
	v.w.mu.Lock()
	defer v.w.mu.Unlock()
	if namespace := v.node.step.Channel.Namespace; v.timer != nil && v.queue == nil && v.w.outliving[namespace] < maxOutliving {
		v.outlives = true
		v.w.outliving[namespace]++
	}
}

// End implements engine.Visit.
func (v *Visit) End() {
	v.w.mu.Lock()
	defer v.w.mu.Unlock()
	if s := v.node.sleeper; s != nil {
		s.calls--
	}
	if v.timer != nil && !v.outlives {
		v.timer.Stop()
		v.timer = nil
	}
}
