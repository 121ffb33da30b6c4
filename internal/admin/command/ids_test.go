package command

import (
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

func TestListsShowWholeIDs(t *testing.T) {
	t.Parallel()
	for _, id := range []string{"partition:0/offset:17", "created:1700000000000/sequence:17", "9e3c26e0-884a-8e6b-8f80-001091876f2c"} {
		f := &Fleet{Dispatchers: []Dispatcher{served(t, "a", map[string][]any{
			adminapi.FlowsPath: {}, adminapi.DeadLettersPath: {map[string]string{"id": id}}, adminapi.RunsPath: {adminapi.Run{ID: id}},
		})}}
		for _, args := range [][]string{{"dead", "list"}, {"runs"}} {
			if out, errs, _ := run(t, "kubectl-sidestep", f, args...); !strings.Contains(out, id) {
				t.Errorf("%s: want %s in %s%s", args, id, out, errs)
			}
		}
	}
}

func TestALastColumnWithoutRoomGoesBelowItsRow(t *testing.T) {
	t.Parallel()
	a := &app{screen: &terminal.Screen{Terminal: true, Width: 80}}
	for before, want := range map[int]string{60: "answered 500", 78: "\n        answered 500", 106: "\n        answered 500"} {
		if got := a.uncut("answered 500", before); got != want {
			t.Errorf("after %d columns: got %q, want %q", before, got, want)
		}
	}
}

func TestAnInvalidRecordGetsNoAdviceToRedrive(t *testing.T) {
	t.Parallel()
	for subscription, want := range map[string]bool{"shop/orders-kn-source": false, "shop/bills-kn-sink": true} {
		f := &Fleet{Dispatchers: []Dispatcher{served(t, "a", map[string][]any{
			adminapi.FlowsPath: {}, adminapi.EventsPath: {}, adminapi.AttemptsPath: {}, adminapi.JoinsPath: {},
			adminapi.RunsPath:        {map[string]any{"id": "7", "subscription": subscription, "reason": adminapi.AsDeadLetter, "event": map[string]string{"id": "7"}}},
			adminapi.DeadLettersPath: {map[string]string{"id": "7", "subscription": subscription}},
		})}}
		for _, args := range [][]string{{"dead", "show", "7"}, {"why", "7"}} {
			if out, errs, _ := run(t, "kubectl-sidestep", f, args...); strings.Contains(out, "dead redrive") != want {
				t.Errorf("%s at %s: %s%s", args, subscription, out, errs)
			}
		}
	}
}
