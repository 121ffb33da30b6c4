package command

import (
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

func TestARunOfAWorkflowIsListedWithItsTasks(t *testing.T) {
	for want, run := range map[string]adminapi.Run{
		"its next attempt at task deliver/ship: answered 503": {Reason: adminapi.ForRetry, Tasks: []string{"deliver/ship"}, Because: "answered 503"},
		"an answer or an event at task paid":                  {Reason: adminapi.ForAnswer, Tasks: []string{"paid"}},
		"its time at tasks a/rest, b/rest":                    {Reason: adminapi.ForDelay, Tasks: []string{"a/rest", "b/rest"}},
	} {
		if got := waitsFor(&run); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestTheRunsOfARemovedFlowAreListedByItsName(t *testing.T) {
	t.Parallel()
	for want, held := range map[string][]any{
		"order-1":          {adminapi.Run{ID: "order-1", Flow: "shop/order", Reason: adminapi.ForFlow}},
		"there is no flow": nil,
	} {
		f := &Fleet{Namespace: "shop", Dispatchers: []Dispatcher{served(t, "one", map[string][]any{adminapi.FlowsPath: nil, adminapi.RunsPath: held})}}
		if out, notes, status := run(t, "sidestep", f, "runs", "order", "-n", "shop"); !strings.Contains(out+notes, want) || (status == 0) != (held != nil) {
			t.Errorf("want %q, got %d: %s%s", want, status, out, notes)
		}
	}
}
