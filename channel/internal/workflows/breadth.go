package workflows

import (
	"hash/maphash"
	"maps"
	"slices"
	"sync"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// This file stops a workflow from multiplying exponentially, as it would if each run started the same workflow twice. A limit on the
// recursion depth is not enough, because the runs double at each level. Nor can events carry a total, because a run does not know its
// siblings.
//
// So each process counts the events that recursive runs send, per workflow and incoming event. A run's depth is the length of the chain of
// events that led to it. A run counts as recursive if we have seen a run of the same workflow at a lower depth. A loop that only starts
// other workflows is therefore not counted.

const (
	// MaxBreadth stops a workflow that starts itself from multiplying without end. It is how many events the recursive runs may send in
	// total, for one incoming event.
	MaxBreadth = 10_000
	// The first breadthRow recursive runs do not count towards MaxBreadth. A workflow that starts itself only once per run is thus never
	// counted, because engine.MaxReplies stops it after that many runs.
	breadthRow = 255

	// A run at alwaysCountedDepth or deeper always counts as recursive. Otherwise, after a restart or eviction has erased the counts, deep
	// runs would be taken for the original ones and could multiply again.
	alwaysCountedDepth = 16
	// The counter tracks at most 2*breadthGeneration runFamily values. At that limit, it evicts the older half of the entries of the
	// namespace that has the most.
	breadthGeneration = 4096
)

// runFamily identifies all runs of one workflow that a single incoming event has caused, directly or indirectly.
type runFamily struct{ Namespace, Entry, Workflow string }

// breadthCounter counts the events sent by each runFamily. The zero value is ready to use, and it is safe for concurrent use.
type breadthCounter struct {
	mu       sync.Mutex
	families map[runFamily]*breadthCount
	usage    budget.Usage // number of families per namespace
	clock    int64        // logical clock, incremented by each mayStart
}

type breadthCount struct {
	used   int64    // breadthCounter.clock at the last use
	top    int      // the smallest depth seen
	row    []uint32 // hashed IDs of the first breadthRow recursive runs, which are exempt from MaxBreadth
	starts int      // number of events sent by all other recursive runs
}

var breadthSeed = maphash.MakeSeed()

// mayStart is called for each event that a run sends. It counts the event if the workflow started that run itself, directly or indirectly.
// It returns false once the family's count exceeds MaxBreadth.
func (c *breadthCounter) mayStart(f runFamily, run string, depth int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	n, id := c.of(f), uint32(maphash.String(breadthSeed, run))
	c.clock++
	n.used = c.clock
	switch n.top = min(n.top, depth); {
	case depth == n.top && depth < alwaysCountedDepth, slices.Contains(n.row, id):
	case len(n.row) < breadthRow:
		n.row = append(n.row, id)
	default:
		n.starts++
	}
	return n.starts <= MaxBreadth
}

func (c *breadthCounter) of(f runFamily) *breadthCount {
	if n := c.families[f]; n != nil {
		return n
	}
	if c.families == nil {
		c.families = map[runFamily]*breadthCount{}
	} else if len(c.families) >= 2*breadthGeneration {
		c.forgetOlderHalf(c.usage.Largest())
	}
	c.families[f] = &breadthCount{top: alwaysCountedDepth}
	c.usage.Add(f.Namespace, 1)
	return c.families[f]
}

func (c *breadthCounter) forgetOlderHalf(namespace string) {
	var uses []int64
	for f, n := range c.families {
		if f.Namespace == namespace {
			uses = append(uses, n.used)
		}
	}
	slices.Sort(uses)
	half := (len(uses) + 1) / 2
	maps.DeleteFunc(c.families, func(f runFamily, n *breadthCount) bool { return f.Namespace == namespace && n.used <= uses[half-1] })
	c.usage.Add(namespace, -int64(half))
}

// mayStart guards against workflows that start themselves without end. It counts the given effect, and returns false once the
// count exceeds MaxBreadth.
func (w *activation) mayStart(effect *workflow.Effect) bool {
	depth := engine.MaxReplies - w.Chain().RepliesLeft
	if depth == 0 || effect.Target != "" && w.step.Workflow.Targets[effect.Target].Channel == "" {
		return true
	}
	family := runFamily{Namespace: w.step.Channel.Namespace, Entry: flow.RunOf(w.At().Event).Entry, Workflow: w.step.UID}
	return w.rt.breadth.mayStart(family, w.key(""), depth)
}
