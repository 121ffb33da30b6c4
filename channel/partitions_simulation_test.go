package channel_test

import (
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// The guarantees that simulation_test.go checks, including per-key order, must also hold for logs with several partitions.
func TestNoEventIsLostInPartitionsInAnySimulatedHistory(t *testing.T) {
	n := uint64(600)
	if RaceEnabled || testing.Short() {
		n = 120
	}
	Simulate(t, n, func(t *testing.T, seed uint64) {
		s := newSimulation(t, seed)
		for i, c := range s.table {
			c.Partitions = 1 + (int(seed)+i)%4
		}
		s.between = func(b backend.Backend) backend.Backend {
			all := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
			if err := all.Add("a", b); err != nil {
				t.Error(err)
			}
			for _, c := range s.table {
				if err := all.Set(c.Log().Name, swapbackend.Place{Home: "a", Ordered: c.Ordered, Partitions: c.Partitions}); err != nil {
					t.Error(err)
				}
			}
			return all
		}
		s.run()
	})
}
