package replica

import (
	"slices"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/sequence"
)

// withoutLostBranches hides the removed, idle branches of a Parallel, and their filter steps. They would stay listed for long, because
// standalone processes that share a signing key delete them only with the whole Parallel.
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
