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

// wait blocks until a busy pod may have a free slot, and reports whether to try again. An event that a pod returned in mid-chain does not
// wait, because writing it to the log is faster.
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

// enqueue queues the attempt to wait for a slot; one that has waited before goes first. It returns false without queueing if a slot was
// freed since the last try, because the attempt has missed that wake-up.
func (a *attempt) enqueue(full *pod, first bool) bool {
	w := &a.pods.waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	given := a.given
	a.given = nil
	switch {
	// This attempt was woken because the pod has a free slot. The balancer skipped the pod only because an outdated "busy" answer arrived
	// afterwards. So retry now instead of waiting.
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
