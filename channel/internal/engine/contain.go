package engine

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A panic while processing a record does not crash the process. The effect depends on where it happens:
//
//   - While calling a step or passing its answer on, the event becomes a dead letter with the reason "internal error".
//   - While sending a dead letter, in a join, or anywhere else, the record stays unacked. The subscription restarts, which
//     redelivers the record and rebuilds queue or journal state that may be inconsistent.
//   - After repeated panics at one step, the step is paused, so that a bug cannot dead-letter a whole backlog.
const (
	// A step is paused when its panic count reaches maxPanics. The count drops by one for every panicWeight successes.
	//
	// A busy step may never reach that count, even though one bad record keeps restarting its subscription. So a step is also paused after
	// maxPanics restarts in the period restartsWithin.
	maxPanics      = 10
	panicWeight    = 10
	restartsWithin = 10 * time.Minute
	// restartPause is the delay before a subscription restarts after a panic.
	restartPause = time.Second
)

// errBuggy is why a step is paused after maxPanics.
var errBuggy = fmt.Errorf("paused after the %w came %d times: see the dispatcher's log. Pause and resume the step, or restart the dispatcher, to go on",
	panics.ErrInternal, maxPanics)

// panicScores tracks the recent panics of each step.
type panicScores struct {
	byUID    sync.Map               // step UID to score (*atomic.Int64)
	paused   map[string]error       // guarded by Engine.mu
	restarts map[string][]time.Time // guarded by Engine.mu
}

// passed lowers the panic score of each step that processed an event successfully.
func (p *panicScores) passed(uids []string) {
	if panics.Count() == 0 {
		return
	}
	for _, uid := range uids {
		if score, ok := p.byUID.Load(uid); ok && score.(*atomic.Int64).Add(-1) <= 0 {
			p.byUID.Delete(uid)
		}
	}
}

// with takes a map from step UID to pause reason, and returns it with the steps added that are paused for panicking. The argument is not
// modified.
func (p *panicScores) with(full map[string]error) map[string]error {
	if len(p.paused) == 0 {
		return full
	}
	all := maps.Clone(full)
	maps.Copy(all, p.paused)
	return all
}

// follow lifts a pause caused by panics, and resets the step's counts, once the step is deleted or an operator pauses it by hand.
func (p *panicScores) follow(v *flow.View) {
	for uid := range p.paused {
		if s := v.Step(uid); s == nil || s.Paused {
			delete(p.paused, uid)
			delete(p.restarts, uid)
			p.byUID.Delete(uid)
		}
	}
}

// countPanic records a panic at a step, and reports whether the step is now paused because of its panics.
func (eng *Engine) countPanic(uid string) bool {
	score, _ := eng.panics.byUID.LoadOrStore(uid, new(atomic.Int64))
	if score.(*atomic.Int64).Add(panicWeight) < maxPanics*panicWeight {
		return false
	}
	eng.mu.Lock()
	defer eng.mu.Unlock()
	eng.pauseBuggy(uid)
	return true
}

// pauseBuggy pauses a step that keeps panicking. eng.mu must be held.
func (eng *Engine) pauseBuggy(uid string) {
	if s := eng.Tables.Current().Step(uid); s != nil && eng.panics.paused[uid] == nil {
		eng.Logger.Error("a step is paused, and its events wait", "subscription", s.FullName(), "error", errBuggy)
		eng.panics.paused[uid] = errBuggy
		eng.applyAgain()
	}
}

// applyAgain reapplies the current table, which starts any missing runners. eng.mu must be held.
func (eng *Engine) applyAgain() {
	if !eng.closed {
		_, _ = eng.apply(eng.Tables.Current().Table()) // ignore the error: this table has been applied successfully before
	}
}

// restart stops a subscription's runners and starts new ones after a delay. Only runner and task goroutines may call it.
func (eng *Engine) restart(uid string) {
	eng.mu.Lock()
	defer eng.mu.Unlock()
	r := eng.runners[uid]
	if r == nil || r.suspended.Load() {
		return
	}
	r.suspend()
	recent := slices.DeleteFunc(eng.panics.restarts[uid], func(at time.Time) bool { return time.Since(at) > restartsWithin })
	if eng.panics.restarts[uid] = append(recent, time.Now()); len(recent)+1 >= maxPanics {
		eng.pauseBuggy(uid)
		return
	}
	eng.running.Go(func() {
		if sleep.For(eng.fetching, restartPause) {
			eng.mu.Lock()
			defer eng.mu.Unlock()
			eng.applyAgain()
		}
	})
}

// Loop calls run in a background goroutine, and restarts it after a panic. The context ends when the Engine stops fetching.
func (eng *Engine) Loop(name string, run func(context.Context)) {
	eng.running.Go(func() { panics.Restart(eng.fetching, eng.Logger, name, run) })
}

// contained calls the given function. After a panic, it restarts the subscription and returns panics.ErrInternal.
func (r *runner) contained(work func() error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = panics.Caught(r.eng.Logger, v, "log", r.source, "subscription", r.uid)
			r.eng.countPanic(r.uid)
			r.eng.restart(r.uid)
		}
	}()
	return work()
}

// advanceContained pins the current table and calls advance. It turns a panic into a permanent failure of the event.
func (t *task) advanceContained() (a action) {
	s := t.hold()
	defer func() { t.holders.Release() }() // use a closure, because advance may replace t.holders
	defer func() {
		if v := recover(); v != nil {
			a = t.afterPanic(t.view.Step(t.at.uid), v)
		}
	}()
	return t.advance(s)
}

func (t *task) afterPanic(s *flow.Step, v any) action {
	if paused := t.caught(v); paused || s == nil || t.at.Leg == flow.ToDeadLetter || t.at.Detour != nil {
		t.restart()
		return EndAs(flow.GivenBack).action
	}
	if t.r.order != nil && t.in.rec.Key != "" {
		t.restart() // rebuild the per-key queues: the panic may have left an entry for an event that was never stored
	}
	return t.route(s, RefusedAt("", 0, panics.ErrInternal))
}

// containRest recovers from any panic on a task's goroutine that nothing else has caught. The record stays unacked, and the subscription
// restarts. It must be deferred.
func (t *task) containRest() {
	if v := recover(); v != nil {
		t.caught(v)
		t.restart()
	}
}

// caught logs and counts a panic, and reports whether the task's step is paused now.
func (t *task) caught(v any) bool {
	uid, attrs := t.at.uid, []any{"log", t.r.source, "offset", t.in.rec.Offset}
	if uid == "" {
		uid = t.in.first()
	}
	if e := t.in.head; e != nil {
		attrs = append(attrs, "event", e.ID, "source", e.Source)
	}
	_ = panics.Caught(t.r.eng.Logger, v, append(attrs, "subscription", uid)...)
	return t.r.eng.countPanic(uid)
}

// restart restarts the task's own subscription, and the subscription of any join that the task is working on.
func (t *task) restart() {
	t.r.eng.restart(t.r.uid)
	if t.at.Detour != nil {
		t.r.eng.restart(t.at.Detour.Host())
	}
	if t.in.lease != nil {
		t.r.eng.restart(t.in.lease.Host())
	}
}
