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
	// largeRun is the size, in bytes, above which we avoid storing a run. Serializing it would cost more than making one of its calls.
	largeRun = 4 << 10
	// Runs that sleep in memory count towards their step's limit on events in flight. They may use only 1/shortSleepShare of that limit.
	shortSleepShare = 8
	// A sleep of up to negligibleSleep may exceed that share, because storing the run would take longer than the sleep.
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

// shortSleep sleeps in memory until step.Wake or shutdown, which saves storing a large run. It then returns the zero Outcome. If the run is
// small, or cannot stay in memory, it is stored as for a long sleep.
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
