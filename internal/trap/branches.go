package trap

// BranchLost means that an expression failed in one of a workflow's competing branches, so that branch dropped out of the race.
const BranchLost Kind = "BranchLost"

// BranchLostText describes BranchLost. It leaves out jq's error, which may quote a run's data.
func BranchLostText(task string) string {
	return "an expression of the task " + task + " has failed, so its branch has lost and the competing branches go on without it: " +
		"mend the expression; the run's history and sidestep test show its error"
}
