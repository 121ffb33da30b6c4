package main

import (
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// The command from the docs runs unchanged, except for the address.
func TestDocumentedReminderComesWhenItIsTime(t *testing.T) {
	t.Parallel()
	arrived := make(chan string, 1)
	step := startEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		arrived <- r.Header.Get("Ce-Type")
		w.WriteHeader(http.StatusAccepted)
	}))
	i := install(t, sequenceYAML("Always", "", step), "")
	url := i.start(t)
	command := strings.Replace(block(t, "docs/flows/sequences.md", "sh", "deliverafter"), "http://127.0.0.1:8080/default/ordered-kn-sequence-0", url, 1)
	began := time.Now()
	out, err := exec.CommandContext(t.Context(), "sh", "-c", command).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "202 Accepted") {
		t.Fatalf("%v\n%s", err, out)
	}
	i.kill() // the delayed event must survive a restart
	i.start(t)
	select {
	case got := <-arrived:
		if took := time.Since(began); got != "reminder" || took < 5*time.Second {
			t.Errorf("%s came after %v", got, took)
		}
	case <-time.After(time.Minute):
		t.Error("it did not come")
	}
}
