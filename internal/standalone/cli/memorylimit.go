package cli

import (
	"math"
	"runtime/debug"
	"sync"
)

// LeaveHeadroom lowers Go's memory limit to two thirds of GOMEMLIMIT. In a cluster, GOMEMLIMIT equals the container's limit, where the pod
// is OOM-killed. The remaining third covers the binary's pages, which Go does not count, and heap growth during garbage collection.
var LeaveHeadroom = sync.OnceFunc(func() {
	if limit := debug.SetMemoryLimit(-1); limit != math.MaxInt64 {
		debug.SetMemoryLimit(limit / 3 * 2)
	}
})
