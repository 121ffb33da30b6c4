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

// This file stops a workflow from multiplying exponentially, as it would if each run started the same workflow twice. Each event carries
// its recursion depth, but a depth limit does not bound the fan-out. Nor can an event carry the total, because a run knows neither its
// siblings nor where its events lead. So each process counts the events that recursive runs send, per workflow and incoming event. A run
// is taken as recursive if it is deeper than the shallowest run seen. Linear recursion, and loops that start other workflows, are not
// counted.

const (
	// MaxBreadth stops a workflow that starts itself from multiplying without end. It is how many events the recursive runs may send in
	// total, for one incoming event.
	MaxBreadth = 10_000
	// breadthRow is how many recursive runs are exempt from MaxBreadth: enough for the deepest recursion without fan-out.
	breadthRow = 255

	// alwaysCountedDepth is the recursion depth from which a run is never treated as a root. Roots, the shallowest runs seen so far, are
	// exempt from MaxBreadth. But after a restart or an eviction, deep runs look like roots, and could multiply again.
	alwaysCountedDepth = 16
	// breadthGeneration bounds the counter's memory to 2*breadthGeneration entries, one per runFamily. When it is full, the namespace with
	// the most entries loses its older half.
	breadthGeneration = 4096
)

// runFamily names the runs of one workflow that follow from one accepted event.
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

// mayStart counts one event sent by a run at the given depth, and reports whether its family is still within MaxBreadth.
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
