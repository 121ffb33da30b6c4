package command

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

func TestNoRunIsMovedWhileAnOlderDispatcherRuns(t *testing.T) {
	t.Parallel()
	older := httptest.NewServer(http.NotFoundHandler())
	defer older.Close()
	f := &Fleet{Namespace: "shop", Dispatchers: []Dispatcher{
		served(t, "new", map[string][]any{
			adminapi.FlowsPath:    {adminapi.Step{Flow: "shop/order", Kind: "Workflow", Channel: "shop/order", Subscription: "shop/order"}},
			adminapi.MigratePath:  {adminapi.Migration{Moved: 1}},
			adminapi.MigratedPath: nil,
		}),
		{Name: "old", Client: &adminapi.Client{URL: older.URL}},
	}}
	for _, line := range []string{"migrate order", "dead redrive order --newest --task a=b"} {
		if out, notes, status := run(t, "kubectl-sidestep", f, strings.Fields(line)...); status == 0 || !strings.Contains(notes, "cannot move runs") {
			t.Errorf("%s: %d: %s%s", line, status, out, notes)
		}
	}
}

func TestMigratingARunThatDoesNotWaitFails(t *testing.T) {
	t.Parallel()
	f := &Fleet{Namespace: "shop", Dispatchers: []Dispatcher{served(t, "", map[string][]any{
		adminapi.FlowsPath:    {adminapi.Step{Flow: "shop/order", Channel: "shop/order"}},
		adminapi.MigratePath:  {adminapi.Migration{}},
		adminapi.MigratedPath: nil,
	})}}
	if out, notes, status := run(t, "kubectl-sidestep", f, "migrate", "order", "--id", "x"); status != 1 || !strings.Contains(notes, "--newest") {
		t.Errorf("%d: %s%s", status, out, notes)
	}
}
