package workflows

import (
	"hash/maphash"
	"maps"
	"slices"
	"sync"

	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// This file stops the exponential growth of a workflow whose runs each start it more than once.
//
// An event carries its depth, which limits a linear chain of runs. It cannot carry the total number of runs, because a run knows
// neither its siblings nor whether an emitted event leads back to its own workflow. So for each accepted event and workflow, each
// process counts the events sent by runs deeper than the shallowest one it has seen. A wide loop that starts other workflows is
// not counted, and neither is a linear chain.

const (
	// MaxBreadth is how many events the recursively started runs of one runFamily may send. The first breadthRow runs are exempt.
	MaxBreadth = 10_000
	// breadthRow is the maximum length of a linear chain of runs that start each other.
	breadthRow = 255

	// alwaysCountedDepth is the depth from which even the shallowest runs seen are counted. Otherwise, runs that sleep before
	// starting others could multiply again after every restart or eviction.
	alwaysCountedDepth = 16
	// breadthGeneration is half the maximum number of tracked families. At the maximum, the largest namespace loses its older half.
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
	row    []uint32 // hashed IDs of the first breadthRow deeper runs, which are exempt
	starts int      // events sent by all other deeper runs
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
