package colocate

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"
)

// A pod that answers "busy" is paused for a while. A Run call waits in a queue if all the pods that it could use are paused. When
// one of this process's chains ends in a pod, the first waiter that can use the pod is woken. Other processes' chains end
// unnoticed, so a waiter also retries when a pause expires.

// pollInterval is how long to wait before retrying a busy pod if the balancer has no backoff pending for it.
const pollInterval = 20 * time.Millisecond

// waitingRuns is the queue of Run calls that wait for a free slot.
type waitingRuns struct {
	mu   sync.Mutex
	runs []*attempt
}

// chainEnded offers the slot that a chain has freed in d to the first waiter that can use it.
func (p *Pods) chainEnded(d *pod) {
	w := &p.waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, a := range w.runs {
		if a.resume(d) {
			w.runs = slices.Delete(w.runs, i, i+1)
			a.given = d
			a.woken <- struct{}{}
			return
		}
	}
	d.vacated.Add(1)
}

// resume ends the backoff of the busy pod d, so that this attempt can pick it. It returns false if the attempt cannot use d.
func (a *attempt) resume(d *pod) (found bool) {
	for i := range a.plan.runs {
		if r := &a.plan.runs[i]; len(r.calls) >= a.minSteps && (*r.set.holders.Load())[d.ID] == d {
			r.set.Resume(d.ID)
			found = true
		}
	}
	return found
}

// wait blocks until a busy pod may have a free slot, and reports whether to try again. If a pod has already handed the event
// back, wait returns false at once, because writing the event to the log is faster than waiting.
func (a *attempt) wait(ctx context.Context) bool {
	pause, full, first := a.nextFree(), a.full, a.deadline.IsZero()
	if full != nil {
		pause = cmp.Or(pause, pollInterval)
	}
	if a.run.Spilled != "" || pause == 0 {
		return false
	}
	if first {
		a.deadline = time.Now().Add(a.pods.maxWait)
	}
	if pause = min(pause, time.Until(a.deadline)); pause <= 0 {
		return false
	}
	clear(a.exclude)
	a.exclude, a.full = a.exclude[:0], nil
	if !a.enqueue(full, first) {
		return true
	}
	t := time.NewTimer(pause)
	defer t.Stop()
	select {
	case <-a.woken:
		a.tries = 0
		return true
	case <-t.C:
	case <-ctx.Done():
	}
	a.dequeue()
	return ctx.Err() == nil
}

// nextFree returns the time until the first of the attempt's busy pods may be tried again, or 0 if none is backing off.
func (a *attempt) nextFree() (soonest time.Duration) {
	for _, r := range a.plan.runs {
		if d := r.set.NextFree(); len(r.calls) >= a.minSteps && d > 0 && (soonest == 0 || d < soonest) {
			soonest = d
		}
	}
	return soonest
}

// enqueue adds the attempt to the queue, at the front if it has waited before. If a slot has become free since the last try,
// enqueue returns false instead, because the wake-up for that slot would never come.
func (a *attempt) enqueue(full *pod, first bool) bool {
	w := &a.pods.waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	given := a.given
	a.given = nil
	switch {
	// A finished chain offered us its slot, but a delayed "busy" response then made the balancer skip that pod. Retry it now.
	case given != nil && a.resume(given):
		return false
	case full != nil && full.vacated.Load() != a.vacated && a.resume(full):
		return false
	case full == nil && a.nextFree() == 0:
		return false
	case first:
		w.runs = append(w.runs, a)
	default:
		w.runs = slices.Insert(w.runs, 0, a)
	}
	return true
}

func (a *attempt) dequeue() {
	w := &a.pods.waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	if i := slices.Index(w.runs, a); i >= 0 {
		w.runs = slices.Delete(w.runs, i, i+1)
	} else {
		<-a.woken // a wake-up raced with this call, so drain it
	}
}
