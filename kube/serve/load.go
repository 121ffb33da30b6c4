package serve

import (
	"syscall"
	"time"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/replica"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

// loadOf returns a function that measures this process's load for the controller.
func loadOf(r *replica.Replica) func(waiting bool) *dispatcherstatus.Load {
	began := time.Now()
	return func(waiting bool) *dispatcherstatus.Load {
		l := r.Load(waiting)
		var used syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
			return nil // report no load; the controller then acts as if this dispatcher had not replied
		}
		return &dispatcherstatus.Load{
			Began: began, Processor: time.Duration(used.Utime.Nano() + used.Stime.Nano()),
			Ended: l.Ended, InFlight: l.InFlight, Places: l.Places, Waiting: l.Waiting,
		}
	}
}
