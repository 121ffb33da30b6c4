package main

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestUnrepeatable_AKillRepeatsNoCallAndSparesEventsThatOnlyWaited(t *testing.T) {
	t.Parallel()
	paths := []string{"/step", "/target", "/task"}
	s := startPlainServer(t, func(_ http.ResponseWriter, r *http.Request, nth int) bool {
		if nth == 1 {
			<-r.Context().Done()
		}
		return false
	})
	service := func(name, more string) string {
		return "---\n{apiVersion: v1, kind: Service, metadata: {name: " + name +
			", annotations: {sidestep.dev/repeatable: 'false', sidestep.dev/address: '" + strings.TrimSuffix(s.url(), "/") + "'" + more + "}}}\n"
	}
	ref := func(name string) string {
		return "{ref: {apiVersion: v1, kind: Service, name: " + name + "}, uri: /" + name + "}"
	}
	caught := func(task string) string {
		return "do: [pay: {try: [charge: {" + task + "}], catch: {errors: {with: {status: 408}}, do: [ask: {set: {unknown: true}}]}}]"
	}
	i := install(t, service("step", ", sidestep.dev/max-in-flight: '1'")+service("target", "")+
		"---\n{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: pay}, spec: {steps: ["+ref("step")+"]}}\n"+
		workflowYAML("target", "sidestep.dev/retry: {retry: 3}, sidestep.dev/targets: {t: "+ref("target")+"}", caught("call: event, with: {target: t, event: {type: t}}"))+
		workflowYAML("task", "", caught("metadata: {sidestep.dev/repeatable: 'false'}, "+s.post("task", "."))), "")
	i.start(t)
	for _, id := range []string{"1", "2", "3"} {
		status, text := ask(http.MethodPost, "http://"+i.listen+"/default/pay-kn-sequence-0", []byte("{}"), "Ce-Specversion", "1.0", "Ce-Id", id, "Ce-Source", "s", "Ce-Type", "t")
		if status != http.StatusAccepted {
			t.Fatalf("event %s has got %d %s", id, status, text)
		}
	}
	i.startRun(t, "target", "target", "{}")
	i.startRun(t, "task", "task", "{}")
	for _, path := range paths {
		await.For(t, "the call of "+path, func() bool { return len(s.keysOf(path)) > 0 })
	}
	i.kill()
	i.start(t)
	for _, name := range []string{"target", "task"} {
		if got, calls := i.outputOf(name), len(s.keysOf("/"+name)); got != `{"unknown":true}` || calls != 1 {
			t.Errorf("the workflow %s gives %s after %d calls, want the output of its catch after one", name, got, calls)
		}
	}
	var letters []adminapi.DeadLetter
	await.For(t, "a dead letter, and the calls for the events that waited", func() bool {
		letters, _ = (&adminapi.Client{URL: "http://" + i.admin}).DeadLetters(t.Context(), adminapi.Choice{}, false)
		return len(letters) > 0 && len(s.keysOf("/step")) >= 3
	})
	if keys := s.keysOf("/step"); slices.Contains(keys[1:], keys[0]) || len(letters) != 1 || !strings.Contains(letters[0].Why, "outcome unknown") {
		t.Errorf("the step has got the keys %q, and the dead letters are %+v", keys, letters)
	}
	i.wantCommand(t, "dead redrive pay --skip-removed", 0)
	await.For(t, "the redriven call", func() bool { return len(s.keysOf("/step")) == 4 })
}
