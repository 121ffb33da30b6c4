package workflows

import (
	"hash/maphash"
	"maps"
	"slices"
	"sync"

	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// This file stops the exponential growth that results when each run of a workflow starts that same workflow more than once.
//
// An event carries its depth, which limits a linear chain of runs. It cannot carry the total number of runs, because a run knows
// neither its siblings nor whether an emitted event leads back to its own workflow. So for each accepted event and workflow, each
// process counts the events sent by runs deeper than the shallowest one it has seen. A wide loop that starts other workflows is
// not counted, and neither is a linear chain.

const (
	// MaxBreadth limits the events sent by the runs of a workflow that starts itself, counted per originally accepted event.
	MaxBreadth = 10_000
	// breadthRow is how many recursive runs are exempt from MaxBreadth. It equals the length of the longest possible linear chain
	// of runs.
	breadthRow = 255

	// The shallowest runs seen so far are exempt from MaxBreadth, unless their depth is alwaysCountedDepth or more. A restart or an
	// eviction resets the counts, and makes deep runs look like the shallowest. Without this limit they could then multiply again.
	alwaysCountedDepth = 16
	// At most 2*breadthGeneration run families are tracked. Beyond that, the namespace with the most families loses the older
	// half of them.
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
	row    []uint32 // hashed IDs of the first breadthRow runs deeper than top; their events are not counted
	starts int      // number of events sent by the runs that are deeper than top and not in row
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
