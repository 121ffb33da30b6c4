package cli

import (
	"math"
	"os"
	"runtime"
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

// ballast makes the heap look larger to the collector. Its bytes are never touched, so they occupy no physical memory.
var ballast []byte

// CollectLessOften lets 16 MiB more garbage build up between collections, unless the user has set GOGC. Go collects whenever the
// heap has doubled, which under load is many times a second for a small heap. A higher GOGC would also enlarge a large heap.
var CollectLessOften = sync.OnceFunc(func() {
	if os.Getenv("GOGC") == "" {
		ballast = make([]byte, 16<<20)
	}
	runtime.KeepAlive(ballast)
})
