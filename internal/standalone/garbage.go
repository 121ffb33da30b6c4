package standalone

import (
	"context"
	"runtime/debug"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// startPercent is the garbage collector's target (GOGC) during startup.
const startPercent = 50

// trimAfter is how long after startup unused memory is released. By then all subscriptions are open.
const trimAfter = 10 * time.Second

// starting counts the Run calls that are starting up (tests make several at once), and saves the usual GOGC.
var starting struct {
	sync.Mutex
	n, usual int
}

// collectOften lowers GOGC until started is called, to avoid heap fragmentation. Starting thousands of channels scatters much garbage
// among live objects. With the usual GOGC, that leaves a tenth of the heap as holes that cannot go back to the OS. The extra CPU is
// affordable, because startup mostly waits for the disk.
func collectOften() (started func()) {
	starting.Lock()
	defer starting.Unlock()
	if starting.n++; starting.n == 1 {
		starting.usual = debug.SetGCPercent(startPercent)
		if starting.usual < startPercent { // respect a GOGC that is even lower, or off
			debug.SetGCPercent(starting.usual)
		}
	}
	return sync.OnceFunc(func() {
		starting.Lock()
		defer starting.Unlock()
		if starting.n--; starting.n == 0 {
			debug.SetGCPercent(starting.usual)
		}
	})
}

// trim returns unused memory to the OS once. Starting thousands of channels takes a lot of memory, which an idle process would
// otherwise keep for minutes.
func trim(ctx context.Context) {
	if sleep.For(ctx, trimAfter) {
		debug.FreeOSMemory()
	}
}
