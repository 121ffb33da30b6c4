package command

import (
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/stream"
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

func TestFlowsShowsWhatTheReaderOfASourceKnows(t *testing.T) {
	t.Parallel()
	steps := func(status *stream.Status) map[string][]any {
		return map[string][]any{adminapi.ActivityPath: {}, adminapi.FlowsPath: {adminapi.Step{
			Kind: stream.SourceKind, Channel: "shop/in-kn-source", Subscription: "shop/in-kn-source", Name: "topic orders", Reply: "shop/s-kn-sequence-0", Stream: status,
		}}}
	}
	status := &stream.Status{Lag: new(int64(4711)), Records: 2, Expired: 3, Problem: stream.Problem{Reason: stream.GroupInUse, Message: "stop it\x1b"}}
	f := &Fleet{Dispatchers: []Dispatcher{served(t, "a", steps(nil)), served(t, "b", steps(status)), served(t, "c", steps(nil))}}
	out, errs, _ := run(t, "kubectl-sidestep", f, "flows", "in")
	for text, want := range map[string]int{
		"topic orders": 1, " 4711 ": 1, "2 records to shop/s\n": 1, "3 records expired": 1, "(GroupInUse): stop it": 1, "no dispatcher": 0, "\x1b": 0,
	} {
		if strings.Count(out, text) != want {
			t.Errorf("want %q %d times in %s%s", text, want, out, errs)
		}
	}
}
