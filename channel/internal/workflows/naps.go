package workflows

import (
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// A run that sleeps is saved, and restored when it wakes. A loop with a short wait would so pay for all its data in each
// round. Therefore a large run naps instead: it stays as it is, and keeps its place in the window.
const (
	// largeRun is the size from which saving costs more than a call.
	largeRun = 4 << 10
	// napShare is the share of the window that may nap. A nap of up to briefNap holds up less than saving would.
	napShare = 8
	briefNap = 10 * time.Millisecond
)

// naps counts the runs that nap, by the UIDs of their steps.
type naps struct {
	mu sync.Mutex
	of map[string]int
}

// add returns the new count of a step.
func (n *naps) add(uid string, runs int) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.of == nil {
		n.of = map[string]int{}
	}
	if n.of[uid] += runs; n.of[uid] == 0 {
		delete(n.of, uid)
	}
	return n.of[uid]
}

// nap waits until a time that is near, or until the process stops. It is Undecided unless the run sleeps instead.
func (w *stint) nap(step workflow.Step) engine.Outcome {
	until := step.Wake
	if w.stopping() || w.run.Size() < largeRun {
		return w.sleep(step)
	}
	defer w.room.naps.add(w.step.UID, -1)
	if w.room.naps.add(w.step.UID, 1) > max(w.Input().Window/napShare, 1) && time.Until(until) > briefNap {
		return w.sleep(step)
	}
	w.unsaved = true // so a loop of nothing but naps has its checkpoints, too
	o := w.commit()
	if o.Verdict == engine.Undecided {
		sleep.For(w.Fetching(), time.Until(until))
	}
	return o
}
