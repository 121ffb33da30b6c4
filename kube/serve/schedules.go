package serve

import (
	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/schedule"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

// scheduled is a watch.Applier that also passes each applied table to a Scheduler.
type scheduled struct {
	watch.Applier
	schedules *schedule.Scheduler
}

// Apply implements watch.Applier.
func (s scheduled) Apply(t *channel.Table) (uint64, error) {
	epoch, err := s.Applier.Apply(t)
	if err == nil {
		s.schedules.Use(t)
	}
	return epoch, err
}
