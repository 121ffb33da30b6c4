package command

import (
	"context"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// removedFlows is a fake adminapi.Holder that returns a fixed list. Its other methods are not implemented.
type removedFlows struct {
	adminapi.Holder
	all []adminapi.Removed
}

func (r removedFlows) Removed(context.Context) ([]adminapi.Removed, error) { return r.all, nil }

// Tab completion must not offer a name with shell syntax. Names of removed flows come from an annotation that users can write.
func TestNoRemovedFlowIsCompletedThatAShellWouldRun(t *testing.T) {
	t.Parallel()
	f := &Fleet{Removed: removedFlows{all: []adminapi.Removed{{Name: "shop/$(true)"}, {Name: "shop/pay"}}}}
	if out, _, _ := run(t, "kubectl-sidestep", f, "__complete", "removed", "drop", ""); strings.Contains(out, "$(") || !strings.Contains(out, "shop/pay\n") {
		t.Errorf("offered:\n%s", out)
	}
}
