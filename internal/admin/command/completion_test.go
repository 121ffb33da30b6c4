package command

import (
	"context"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// removedFlows is a Holder that only lists.
type removedFlows struct {
	adminapi.Holder
	all []adminapi.Removed
}

func (r removedFlows) Removed(context.Context) ([]adminapi.Removed, error) { return r.all, nil }

// On a cluster the name of a removed flow comes from an annotation, which users of its namespace may write.
func TestNoRemovedFlowIsCompletedThatAShellWouldRun(t *testing.T) {
	t.Parallel()
	f := &Fleet{Removed: removedFlows{all: []adminapi.Removed{{Name: "shop/$(true)"}, {Name: "shop/pay"}}}}
	if out, _, _ := run(t, "kubectl-sidestep", f, "__complete", "removed", "drop", ""); strings.Contains(out, "$(") || !strings.Contains(out, "shop/pay\n") {
		t.Errorf("offered:\n%s", out)
	}
}
