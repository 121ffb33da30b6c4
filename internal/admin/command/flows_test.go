package command

import (
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

func TestFlowsShowsAddressesAndConditionsOnce(t *testing.T) {
	t.Parallel()
	steps := func(notReady, refused string) map[string][]any {
		return map[string][]any{adminapi.ActivityPath: {}, adminapi.FlowsPath: {
			adminapi.Step{Flow: "shop/s", Channel: "shop/s-kn-sequence-0", URL: "http://first", NotReady: notReady, EditRefused: refused},
			adminapi.Step{Flow: "shop/s", Channel: "shop/s-kn-sequence-1", URL: "http://inner", NotReady: notReady, EditRefused: refused},
			adminapi.Step{Channel: "shop/c", Subscription: "shop/c", URL: "http://plain", EditRefused: refused},
		}}
	}
	f := &Fleet{Dispatchers: []Dispatcher{served(t, "older", steps("", "")), served(t, "newer", steps("taken\x1b", "a.yaml:1\x1b\nb.yaml:2"))}}
	out, errs, _ := run(t, "kubectl-sidestep", f, "flows")
	for text, want := range map[string]int{
		"http://first": 1, "http://plain": 1, "http://inner": 0, "not ready: taken": 1, "done at once": 0, "\n  a.yaml:1": 1, "\n  b.yaml:2": 1, "\x1b": 0,
	} {
		if strings.Count(out, text) != want {
			t.Errorf("want %q %d times in %s%s", text, want, out, errs)
		}
	}
}
