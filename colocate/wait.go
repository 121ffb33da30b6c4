package colocate

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"
)

// A pod that answers "busy" is skipped for a while. If that leaves no pod, Run waits in a queue. When a chain from this process ends, it
// wakes the first waiter that can use its pod. We cannot see other processes' chains end, so waiters also retry on a timer.

// pollInterval is the default wait before retrying a busy pod. It applies if the balancer does not say how long to wait.
const pollInterval = 20 * time.Millisecond

// waitingRuns is the queue of Run calls that wait for a free slot.
type waitingRuns struct {
	mu   sync.Mutex
	runs []*attempt
}

// chainEnded is called when a chain frees its slot in pod d. It wakes the first waiting Run call that can use that pod.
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

// resume tells the balancer that pod d is no longer busy, so that this attempt can pick it. It returns false if d lacks the needed steps.
func (a *attempt) resume(d *pod) (found bool) {
	for i := range a.plan.runs {
		if r := &a.plan.runs[i]; len(r.calls) >= a.minSteps && (*r.set.holders.Load())[d.ID] == d {
			r.set.Resume(d.ID)
			found = true
		}
	}
	return found
}

// wait blocks until a busy pod may have a free slot, and reports whether to try again. It returns false at once for an event that another
// pod gave back in the middle of a chain, because writing that event to the log is faster than waiting.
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

// enqueue adds the attempt to the queue for free slots, at the front if it has waited before. If a slot was freed since its last try, no
// wake-up would come for that slot. enqueue then returns false instead, and the caller should retry at once.
func (a *attempt) enqueue(full *pod, first bool) bool {
	w := &a.pods.waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	given := a.given
	a.given = nil
	switch {
	// We were woken for a free slot in this pod. Then a stale "busy" answer arrived and made the balancer skip the pod. Retry at once.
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
