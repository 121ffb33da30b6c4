package cli

import (
	"math"
	"runtime/debug"
	"sync"
)

// LeaveHeadroom lowers Go's memory limit to two thirds of GOMEMLIMIT, because on a cluster a pod is killed at GOMEMLIMIT. The
// margin covers the pages of the binary, which Go does not count, and the heap's growth during garbage collection.
var LeaveHeadroom = sync.OnceFunc(func() {
	if limit := debug.SetMemoryLimit(-1); limit != math.MaxInt64 {
		debug.SetMemoryLimit(limit / 3 * 2)
	}
})
