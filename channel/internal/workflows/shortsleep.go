package workflows

import (
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// A run that sleeps is saved, and restored when it wakes. A loop with a short wait would so pay for all its data in each
// round. Therefore a large run takes a short sleep instead: it stays as it is, and keeps its slot in the window.
const (
	// largeRun is the size from which saving costs more than a call.
	largeRun = 4 << 10
	// shortSleepShare is the share of the window that may sleep in memory. A sleep of up to negligibleSleep holds up less than saving would.
	shortSleepShare = 8
	negligibleSleep = 10 * time.Millisecond
)

// shortSleepers counts the runs that sleep in memory, by the UIDs of their steps.
type shortSleepers struct {
	mu sync.Mutex
	of map[string]int
}

// add returns the new count of a step.
func (n *shortSleepers) add(uid string, runs int) int {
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

// shortSleep waits until a time that is near, or until the process stops. It is Undecided unless the run sleeps instead.
func (w *activation) shortSleep(step workflow.Step) engine.Outcome {
	until := step.Wake
	if w.stopping() || w.run.Size() < largeRun {
		return w.sleep(step)
	}
	defer w.rt.shortSleepers.add(w.step.UID, -1)
	if w.rt.shortSleepers.add(w.step.UID, 1) > max(w.Input().Window/shortSleepShare, 1) && time.Until(until) > negligibleSleep {
		return w.sleep(step)
	}
	w.unsaved = true // so a loop of nothing but short sleeps has its checkpoints, too
	o := w.commit()
	if o.Verdict == engine.Undecided {
		sleep.For(w.Fetching(), time.Until(until))
	}
	return o
}
