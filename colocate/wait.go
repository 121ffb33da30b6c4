package colocate

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"
)

// A run whose pods are all full waits in a queue. Each chain of this process that ends in a pod wakes the first run
// that can use the pod. Chains of other processes end unseen, so a run also looks again when its pods' pause is over.

// lookAgain stands in for the pause of a pod that has refused a run, if that pause has ended already.
const lookAgain = 20 * time.Millisecond

// waitingRuns is the queue.
type waitingRuns struct {
	mu   sync.Mutex
	runs []*attempt
}

// chainEnded gives the place of a chain to a waiting run.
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

// resume ends the pause of a pod in the run's sets. It returns false if the pod is in none of them.
func (a *attempt) resume(d *pod) (found bool) {
	for i := range a.plan.runs {
		if r := &a.plan.runs[i]; len(r.calls) >= a.least && (*r.set.holders.Load())[d.ID] == d {
			r.set.Resume(d.ID)
			found = true
		}
	}
	return found
}

// wait waits for a place, if one is to be had soon. An event that was given back
// does not wait: the store is quicker.
func (a *attempt) wait(ctx context.Context) bool {
	pause, full, first := a.nextFree(), a.full, a.deadline.IsZero()
	if full != nil {
		pause = cmp.Or(pause, lookAgain)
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

// nextFree returns the shortest pause among the run's pods; 0 if none has one.
func (a *attempt) nextFree() (soonest time.Duration) {
	for _, r := range a.plan.runs {
		if d := r.set.NextFree(); len(r.calls) >= a.least && d > 0 && (soonest == 0 || d < soonest) {
			soonest = d
		}
	}
	return soonest
}

// enqueue puts the run into the queue; a run that has waited before keeps its turn. It returns false instead if
// a place has become free since the run looked, which no later chain may announce.
func (a *attempt) enqueue(full *pod, first bool) bool {
	w := &a.pods.waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	given := a.given
	a.given = nil
	switch {
	case given != nil && a.resume(given): // a refusal from before that chain's end has paused the pod again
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
		<-a.woken // at the same moment
	}
}
