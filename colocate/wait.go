package colocate

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"
)

// A pod that answers "busy" is skipped for a while. If all pods are busy, Run waits in a queue. Whenever one of our requests to a pod ends,
// we wake the first waiter that can use that pod. We do not see the requests of other dispatchers end, so waiters also retry on a timer.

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

// resume reports whether pod d hosts the steps that this attempt needs. If so, it tells the balancer to stop skipping d as busy.
func (a *attempt) resume(d *pod) (found bool) {
	for i := range a.plan.runs {
		if r := &a.plan.runs[i]; len(r.calls) >= a.minSteps && (*r.set.holders.Load())[d.ID] == d {
			r.set.Resume(d.ID)
			found = true
		}
	}
	return found
}

// wait blocks until a busy pod may have capacity again, and reports whether to retry.
//
// An event that has already left a pod in mid-chain (a.run.Spilled) does not wait. It is faster to let the engine write it to the broker.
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

// nextFree returns how soon a pod that answered "busy" may be tried again, or 0 if there is none. Only pods that this attempt can use
// count.
func (a *attempt) nextFree() (soonest time.Duration) {
	for _, r := range a.plan.runs {
		if d := r.set.NextFree(); len(r.calls) >= a.minSteps && d > 0 && (soonest == 0 || d < soonest) {
			soonest = d
		}
	}
	return soonest
}

// enqueue adds the attempt to the queue of those waiting for a busy pod. An attempt that has waited before goes to the front.
//
// A pod may have become free since the attempt's last try, and then no wake-up would follow. In that case enqueue returns false without
// queueing, and the caller should retry at once.
func (a *attempt) enqueue(full *pod, first bool) bool {
	w := &a.pods.waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	given := a.given
	a.given = nil
	switch {
	// We were woken because this pod had a free slot. Before we could pick it, a late "busy" answer to another request made the balancer
	// skip the pod again. Undo that, and retry.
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
