package command

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

func TestNewestIsPassedOnAndChoosesNothing(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		json.NewEncoder(w).Encode(adminapi.Progress{Failed: 1, Why: "newest=" + r.FormValue("newest"), Over: true})
	}))
	defer s.Close()
	at := "--address=" + s.Listener.Addr().String()
	if out, notes, _ := run(t, "sidestep", nil, at, "dead", "redrive", "--newest", "--all"); !strings.Contains(out, "1 stays as before: newest=true") {
		t.Errorf("with --all: %s%s", out, notes)
	}
	if out, notes, status := run(t, "sidestep", nil, at, "dead", "redrive", "--newest"); status == 0 || !strings.Contains(notes, "say which") {
		t.Errorf("alone: %d: %s%s", status, out, notes)
	}
}

func TestACommandFailsIfItCannotDoSomethingThatItHasChosen(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"dead redrive --all", "dead drop --all --yes", "replay photos --yes"} {
		for _, output := range []string{"text", "json"} {
			for p, want := range map[adminapi.Progress]int{
				{Over: true}:                 exitOK,
				{Of: 2, Done: 2, Over: true}: exitOK,
				{Of: 2, Done: 1, Failed: 1, Why: "x", Over: true}: exitError,
			} {
				d := served(t, "", map[string][]any{
					adminapi.RedrivePath: {p}, adminapi.DropPath: {p}, adminapi.ReplayPath: {p},
					adminapi.DeliveredPath: {adminapi.Delivered{Channel: "shop/photos", Events: 2, First: new(time.Time), Last: new(time.Time)}},
					adminapi.FlowsPath:     {adminapi.Step{Flow: "shop/photos", Channel: "shop/photos", Subscription: "shop/resize"}},
				})
				f := &Fleet{Namespace: "shop", Dispatchers: []Dispatcher{d}}
				if out, notes, status := run(t, "kubectl-sidestep", f, append(strings.Fields(line), "-o", output)...); status != want {
					t.Errorf("%s -o %s with %+v ends with %d, want %d: %s%s", line, output, p, status, want, out, notes)
				}
			}
		}
	}
}
