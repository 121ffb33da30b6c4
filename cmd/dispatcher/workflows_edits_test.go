package main

import (
	"net/http"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestAnOldRunMayCallTheHostsThatItsDefinitionNames(t *testing.T) {
	t.Parallel()
	accept := func(http.ResponseWriter, *http.Request, int) bool { return true }
	a, old, listed := startApprover(t), startPlainServer(t, accept), startPlainServer(t, accept)
	const computed = "computed: {call: http, with: {method: post, endpoint: '${ $workflow.input }'}}"
	i := install(t, workflowYAML("order", "sidestep.dev/allow-hosts: ['"+listed.address+"']",
		"do: [ask: {"+a.asks("ask", "1h")+"}, written: {"+old.post("written", ".")+"}, "+computed+"]"), "")
	i.start(t)
	i.startRun(t, "order", "old", `"`+listed.url()+`"`)
	i.awaitRunAt(t, "old", "ask", adminapi.ForAnswer)
	i.terminate(t)
	i.configure(t, workflowYAML("order", "", "do: ["+computed+"]"))
	i.start(t)
	i.startRun(t, "order", "new", `"`+old.url()+`"`)
	wantLinkStatus(t, a.link(t, "ask"), "1", http.StatusAccepted)

	// The old run may no longer call the host that was removed from allow-hosts. The new run may not call a host that appears
	// only in the old definition.
	for run, refused := range map[string]string{"old": listed.address, "new": old.address} {
		await.For(t, "the end of "+run, func() bool { return strings.Contains(i.outputOf(run), "is not allowed") })
		if got := i.outputOf(run); !strings.Contains(got, refused) {
			t.Errorf("the %s run ends with %q, want a refusal of %s", run, got, refused)
		}
	}
	if calls := len(old.keysOf("/written")); calls != 1 {
		t.Errorf("the former address has got %d calls, want 1", calls)
	}
}
