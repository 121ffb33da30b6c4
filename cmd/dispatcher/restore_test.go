package main

import (
	"net/http"
	"os"
	"strings"
	"testing"
)

// A waiting run must be able to finish from a backup of the data folder, even after the original process has finished the run and
// cleaned up.
func TestACopyOfTheDataFolderGoesOnAtAnotherPath(t *testing.T) {
	t.Parallel()
	a := startApprover(t)
	i := install(t, workflowYAML("order", "", "do:\n- ask: {"+a.asks("a", "1h")+"}\n- end: {set: '${ $workflow.input.pad | length }'}"), "")
	i.start(t)
	i.startRun(t, "order", "a", `{"pad": "`+strings.Repeat("x", 900000)+`"}`)
	link := a.link(t, "a")
	i.awaitMailbox(t, "a")
	i.terminate(t)
	backup := t.TempDir()
	if err := os.CopyFS(backup, os.DirFS(i.data)); err != nil {
		t.Fatal(err)
	}
	for _, i.data = range []string{i.data, backup} {
		i.start(t)
		wantLinkStatus(t, link, "{}", http.StatusAccepted)
		i.wantOutput(t, "a", "900000")
		i.terminate(t)
	}
}
