package main

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestALinkSaysThatItsRunIsLostUntilTheBackendIsRestored(t *testing.T) {
	t.Parallel()
	a := startApprover(t)
	i := install(t, workflowYAML("ask", "", "do: [a: {"+a.asks("{id}", "1h")+"}]"), "")
	i.start(t)
	i.startRun(t, "ask", "old", `{"id": "old"}`)
	i.awaitMailbox(t, "old")
	i.terminate(t)
	logs, backup := filepath.Join(i.data, "jetstream"), filepath.Join(t.TempDir(), "backup")
	if err := os.Rename(logs, backup); err != nil {
		t.Fatal(err)
	}
	i.start(t)
	await.For(t, "the error in the log", func() bool { return i.stderr.count("lacks its logs") == 1 })
	await.For(t, "the page of the link", func() error {
		if status, text := ask(http.MethodGet, a.link(t, "old"), nil); status != http.StatusGone || !strings.Contains(text, "lost") {
			return fmt.Errorf("%d %s", status, text)
		}
		return nil
	})
	i.terminate(t)
	if err := errors.Join(os.RemoveAll(logs), os.Rename(backup, logs)); err != nil {
		t.Fatal(err)
	}
	i.start(t)
	wantLinkStatus(t, a.link(t, "old"), `"yes"`, http.StatusAccepted)
	i.wantOutput(t, "old", `"yes"`)
}

func TestARemovedWorkflowIsListedAsOne(t *testing.T) {
	t.Parallel()
	rest := configYAML("  dispatch: 'drainOnDelete: 1s'\n") + newsBroker
	i := install(t, rest+workflowYAML("nap", "", "do: [a: {wait: PT1H}]"), "")
	i.start(t)
	i.startRun(t, "nap", "1", "{}")
	i.configure(t, rest)
	await.For(t, "the workflow in the list", func() bool {
		_, text := ask(http.MethodGet, "http://"+i.admin+adminapi.RemovedPath, nil)
		return strings.Contains(text, `"workflow"`)
	})
}
