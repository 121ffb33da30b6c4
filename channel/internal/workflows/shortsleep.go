package workflows

import (
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// A sleeping run is normally serialized, and restored when it wakes. A loop with a short wait would then serialize all its data
// in every iteration. So a large run stays in memory during short sleeps, and still counts as one of the step's events in flight.
const (
	// largeRun is the size, in bytes, above which serializing a run costs more than a call.
	largeRun = 4 << 10
	// A run that sleeps in memory occupies one of its step's in-flight slots, so such runs may take only 1/shortSleepShare of the slots.
	// Sleeps up to negligibleSleep are exempt, because storing the run would take longer.
	shortSleepShare = 8
	negligibleSleep = 10 * time.Millisecond
)

// shortSleepers counts the runs that sleep in memory, by the UIDs of their steps.
type shortSleepers struct {
	mu sync.Mutex
	of map[string]int
}

// add adds the given number of runs, which may be negative, to a step's count, and returns the new count.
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

// shortSleep lets a large run sleep in memory, which saves storing it. It returns Undecided at step.Wake or at shutdown. Small runs are
// stored as for any sleep, and so are large ones if too many are in memory or the process is stopping.
func (w *activation) shortSleep(step workflow.Step) engine.Outcome {
	until := step.Wake
	if w.stopping() || w.run.Size() < largeRun {
		return w.sleep(step)
	}
	defer w.rt.shortSleepers.add(w.step.UID, -1)
	if w.rt.shortSleepers.add(w.step.UID, 1) > max(w.Input().Window/shortSleepShare, 1) && time.Until(until) > negligibleSleep {
		return w.sleep(step)
	}
	w.unsaved = true // ensures that a loop that only sleeps is still checkpointed
	o := w.commit()
	if o.Verdict == engine.Undecided {
		sleep.For(w.Fetching(), time.Until(until))
	}
	return o
}
