package replica

import (
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/sequence"
)

func TestALostBranchIsListedOnlyWhileItHasEvents(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		filter, branch adminapi.Step
		listed         int
	}{
		"lost":                 {adminapi.Step{}, adminapi.Step{Removed: true}, 0},
		"not lost":             {adminapi.Step{}, adminapi.Step{}, 2},
		"with a dead letter":   {adminapi.Step{}, adminapi.Step{Removed: true, DeadLetters: 1}, 2},
		"events at its filter": {adminapi.Step{Lag: 1}, adminapi.Step{Removed: true}, 2},
		"of a deleted flow":    {adminapi.Step{Removed: true}, adminapi.Step{Removed: true}, 2},
	} {
		c.branch.Kind, c.branch.Channel = sequence.ParallelKind, "ns/fan-kn-parallel-1"
		c.filter.Kind, c.filter.Channel, c.filter.Reply = sequence.ParallelKind, "ns/fan-kn-parallel", c.branch.Channel
		if got := withoutLostBranches([]adminapi.Step{c.filter, c.branch}); len(got) != c.listed {
			t.Errorf("%s: %d steps are listed, want %d", name, len(got), c.listed)
		}
	}
}
