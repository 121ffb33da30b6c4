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

// A panic in the work on one record costs that record, and not the process:
//
//	in a leg                          the event becomes a dead letter that says "internal error"
//	in that letter's leg, in a join,  the record stays in its log. The subscription starts afresh, as its queues or its
//	or outside of any leg             journal may be torn, and so that the record comes again
//	again and again at one step       the step is paused, so that a bug makes no dead letters of a whole backlog
const (
	// maxPanics pause a step. Each is forgotten after panicWeight events that have passed the step. So many fresh
	// starts within restartsWithin pause it too, however many events pass: one record may cause all of them.
	maxPanics      = 10
	panicWeight    = 10
	restartsWithin = 10 * time.Minute
	// afreshPause is how long a subscription rests before it starts afresh.
	afreshPause = time.Second
)

// errBuggy is why a step is paused after maxPanics.
var errBuggy = fmt.Errorf("paused after the %w came %d times: see the dispatcher's log. Pause and resume the step, or restart the dispatcher, to go on",
	panics.ErrInternal, maxPanics)

// panicScores weighs the recent panics of each step.
type panicScores struct {
	byUID    sync.Map               // *atomic.Int64
	paused   map[string]error       // guarded by Engine.mu
	restarts map[string][]time.Time // likewise
}

// passed is called with the steps that an event has passed.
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

// with returns why steps are paused: for their panics, or as in full.
func (p *panicScores) with(full map[string]error) map[string]error {
	if len(p.paused) == 0 {
		return full
	}
	all := maps.Clone(full)
	maps.Copy(all, p.paused)
	return all
}

// follow forgets the panics of steps that have left the table, or that somebody has paused.
func (p *panicScores) follow(v *flow.View) {
	for uid := range p.paused {
		if s := v.Step(uid); s == nil || s.Paused {
			delete(p.paused, uid)
			delete(p.restarts, uid)
			p.byUID.Delete(uid)
		}
	}
}

// countPanic counts a panic at a step, and reports whether the step is paused for its panics.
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

// pauseBuggy is called with eng.mu held.
func (eng *Engine) pauseBuggy(uid string) {
	if s := eng.Tables.Current().Step(uid); s != nil && eng.panics.paused[uid] == nil {
		eng.Logger.Error("a step is paused, and its events wait", "subscription", s.FullName(), "error", errBuggy)
		eng.panics.paused[uid] = errBuggy
		eng.applyAgain()
	}
}

// applyAgain makes a new View of the current table, and starts the runners that it lacks. It is called with eng.mu held.
func (eng *Engine) applyAgain() {
	if !eng.closed {
		_, _ = eng.apply(eng.Tables.Current().Table()) // it was accepted before
	}
}

// startAfresh ends the runners of a subscription, and starts new ones after a pause. Only the goroutine of a runner or of
// a task calls it.
func (eng *Engine) startAfresh(uid string) {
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
		if sleep.For(eng.fetching, afreshPause) {
			eng.mu.Lock()
			defer eng.mu.Unlock()
			eng.applyAgain()
		}
	})
}

// Loop runs background work until it returns or fetching ends, and again after each panic.
func (eng *Engine) Loop(name string, run func(context.Context)) {
	eng.running.Go(func() { panics.Restart(eng.fetching, eng.Logger, name, run) })
}

// contained returns the error of some work of a runner's own, or ErrInternal if that panics.
func (r *runner) contained(work func() error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = panics.Caught(r.eng.Logger, v, "log", r.source, "subscription", r.uid)
			r.eng.countPanic(r.uid)
			r.eng.startAfresh(r.uid)
		}
	}()
	return work()
}

// advanceContained is advance with the current table. If a leg panics, the event fails for good at its step.
func (t *task) advanceContained() (a action) {
	s := t.hold()
	defer func() { t.holders.Release() }() // the task may hold another table by then
	defer func() {
		if v := recover(); v != nil {
			a = t.afterPanic(t.view.Step(t.at.uid), v)
		}
	}()
	return t.advance(s)
}

func (t *task) afterPanic(s *flow.Step, v any) action {
	if paused := t.caught(v); paused || s == nil || t.at.Leg == flow.ToDeadLetter || t.at.Detour != nil {
		t.startAfresh()
		return EndAs(flow.GivenBack).action
	}
	if t.r.order != nil && t.in.rec.Key != "" {
		t.startAfresh() // the queue of its key may have an event that was not stored
	}
	return t.route(s, RefusedAt("", 0, panics.ErrInternal))
}

// containRest is deferred by a task's goroutine. After a panic outside of any leg the record stays as it is.
func (t *task) containRest() {
	if v := recover(); v != nil {
		t.caught(v)
		t.startAfresh()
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

// startAfresh restarts the subscription of the task's record, and that of its join.
func (t *task) startAfresh() {
	t.r.eng.startAfresh(t.r.uid)
	if t.at.Detour != nil {
		t.r.eng.startAfresh(t.at.Detour.Host())
	}
	if t.in.lease != nil {
		t.r.eng.startAfresh(t.in.lease.Host())
	}
}
