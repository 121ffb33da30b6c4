package command

import (
	"testing"

	"github.com/sidestep-dev/sidestep/internal/ops/adminapi"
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
