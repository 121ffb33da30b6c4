package cli

import (
	"math"
	"runtime/debug"
	"sync"
)

// LeaveHeadroom has the garbage collector aim at two thirds of GOMEMLIMIT, which on a cluster is where the pod is killed. Go does
// not count the program's own pages, and lets the heap pass its aim while it collects.
var LeaveHeadroom = sync.OnceFunc(func() {
	if limit := debug.SetMemoryLimit(-1); limit != math.MaxInt64 {
		debug.SetMemoryLimit(limit / 3 * 2)
	}
})
