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

// This file stops a workflow from multiplying exponentially, as it would if each run started the same workflow twice. Limiting the
// recursion depth is not enough, because the runs double at each level. An event cannot carry the total number of runs either, because a
// run knows neither its siblings nor where its events go.
//
// So each process counts the events that recursive runs send, per workflow and incoming event. The runs at the lowest depth seen are the
// originals, and deeper runs count as recursive. Recursion without fan-out is not counted, nor is a loop that starts other workflows.

const (
	// MaxBreadth stops a workflow that starts itself from multiplying without end. It is how many events the recursive runs may send in
	// total, for one incoming event.
	MaxBreadth = 10_000
	// The first breadthRow recursive runs do not count towards MaxBreadth. That covers a workflow that starts itself only once per run.
	breadthRow = 255

	// Runs at alwaysCountedDepth or deeper are always treated as recursive. Normally we assume that the runs at the lowest depth seen are
	// not. But a restart or an eviction erases what we have seen, and deep runs could then multiply again.
	alwaysCountedDepth = 16
	// breadthGeneration bounds the counter's memory to 2*breadthGeneration entries, one per runFamily. When it is full, the namespace with
	// the most entries loses its older half.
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

// mayStart is called for each event that a run sends. It returns false once the recursive runs in f have sent more than MaxBreadth.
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
