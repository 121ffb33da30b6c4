package replica

import (
	"slices"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/sequence"
)

// withoutLostBranches hides the idle branches that were removed from a Parallel, and their filter steps. When several standalone processes
// share a signing key, they keep such branches until the whole Parallel is deleted, which would clutter the list.
func withoutLostBranches(steps []adminapi.Step) []adminapi.Step {
	idle, lost := make(map[string]bool), make(map[string]bool) // keyed by the branch's channel
	for i := range steps {
		if branch := &steps[i]; branch.Removed && isIdleInParallel(branch) {
			idle[branch.Channel] = true
		}
	}
	steps = slices.DeleteFunc(steps, func(filter adminapi.Step) bool {
		if filter.Removed || !idle[filter.Reply] || !sequence.IsEntrance(filter.Channel) || !isIdleInParallel(&filter) {
			return false
		}
		lost[filter.Reply] = true
		return true
	})
	return slices.DeleteFunc(steps, func(branch adminapi.Step) bool { return lost[branch.Channel] })
}

func isIdleInParallel(s *adminapi.Step) bool {
	return s.Kind == sequence.ParallelKind && !s.Paused && s.Problem == "" &&
		s.Lag+s.Arrived+s.Attempts+s.Later+s.Unanswered+s.Unjoined+s.Limited+s.DeadLetters == 0
}
