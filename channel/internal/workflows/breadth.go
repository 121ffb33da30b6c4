package workflows

import (
	"hash/maphash"
	"maps"
	"slices"
	"sync"

	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// This file bounds the runs of a workflow that starts itself more than once.
//
// An event carries its depth, which ends a row of runs. It cannot carry their number: a run knows nothing of its siblings,
// nor whether an event that it emits leads back to its own workflow. So each process counts, for each accepted event and
// workflow, what the runs start that are deeper than the first one it has seen. A wide loop that starts other workflows is
// not counted, and neither is a plain row.

const (
	// MaxBreadth is how many events those runs may start, beyond the first breadthRow runs.
	MaxBreadth = 10_000
	// breadthRow is as many runs as may start each other in a row.
	breadthRow = 255

	// alwaysCountedDepth is the depth from which the first runs that are seen count, too. Otherwise runs that sleep between
	// their starts could double again after each restart, and each time that they are forgotten.
	alwaysCountedDepth = 16
	// breadthGeneration is how many families are remembered at least, and half as many as at most. The largest namespace loses its own.
	breadthGeneration = 4096
)

// runFamily names the runs of one workflow that follow from one accepted event.
type runFamily struct{ Namespace, Entry, Workflow string }

// breadthCounter counts starts. Its zero value is ready for use, by any goroutine.
type breadthCounter struct {
	mu       sync.Mutex
	families map[runFamily]*breadthCount
	usage    budget.Usage // of families
	clock    int64        // counts the starts
}

type breadthCount struct {
	used   int64    // the clock at the last start
	top    int      // the least depth
	row    []uint32 // hashes of the first deeper runs
	starts int      // of all further ones
}

var breadthSeed = maphash.MakeSeed()

// mayStart counts an event that a run at a depth wants to start other runs with, and reports whether it may.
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
