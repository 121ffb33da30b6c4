package cli

import (
	"math"
	"runtime/debug"
	"sync"
)

// LeaveHeadroom lowers Go's memory limit to two thirds of GOMEMLIMIT, at which a pod on a cluster is killed. Go does not count
// the pages of the binary, and lets the heap exceed the limit while it collects.
var LeaveHeadroom = sync.OnceFunc(func() {
	if limit := debug.SetMemoryLimit(-1); limit != math.MaxInt64 {
		debug.SetMemoryLimit(limit / 3 * 2)
	}
})
