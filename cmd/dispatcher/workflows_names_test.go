package main

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// heard collects strings that a test server has received, so that the test can wait for them by key.
type heard struct{ sync.Map }

func (h *heard) await(t *testing.T, key string) string {
	t.Helper()
	var text any
	await.For(t, key, func() (ok bool) { text, ok = h.Load(key); return ok })
	return text.(string)
}

func TestTheWorkflowIDFindsItsRun(t *testing.T) {
	t.Parallel()
	var ids heard
	s := startPlainServer(t, func(_ http.ResponseWriter, r *http.Request, _ int) bool {
		var id string
		_ = json.NewDecoder(r.Body).Decode(&id)
		ids.Store(r.URL.Path[1:], id)
		return false
	})
	// The runs are named by what they wait for.
	tasks := map[string]string{adminapi.ForDelay: "wait: PT1H", adminapi.AsDeadLetter: "set: '${ error }'", adminapi.ForAnswer: "listen: {to: {one: {with: {type: t}}}}"}
	yaml := "{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {name: news}}\n"
	for name, task := range tasks {
		yaml += workflowYAML(name, "sidestep.dev/broker: news", "do: [a: {"+s.post(name, "$workflow.id")+"}, b: {"+task+"}]")
	}
	i := install(t, yaml, "")
	i.start(t)
	api, ctx := adminapi.Client{URL: "http://" + i.admin}, t.Context()
	isListed := func(name, reason string) bool {
		runs, _ := api.Runs(ctx, adminapi.Choice{ID: ids.await(t, name)}, false)
		return slices.ContainsFunc(runs, func(r adminapi.Run) bool { return r.ID == name && r.Reason == reason })
	}
	for name := range tasks {
		i.startRun(t, name, name, "")
		await.For(t, "the run "+name, func() bool { return isListed(name, name) })
		if seen, err := api.Events(ctx, adminapi.Choice{ID: ids.await(t, name)}); len(seen.Events) != 1 || seen.Events[0].ID() != name {
			t.Errorf("the history of %s is %+v, %v", name, seen, err)
		}
	}
	i.terminate(t)
	i.start(t)
	if dead, err := api.DeadLetters(ctx, adminapi.Choice{ID: ids.await(t, adminapi.AsDeadLetter)}, false); len(dead) != 1 {
		t.Errorf("got the dead letters %+v, %v", dead, err)
	}
	await.For(t, "the wait", func() bool {
		joins, _ := api.Joins(ctx, adminapi.WaitChoice{Choice: adminapi.Choice{ID: ids.await(t, adminapi.ForAnswer)}})
		return slices.ContainsFunc(joins, func(j adminapi.Join) bool { return len(j.Waits) == 1 })
	})
	for name := range tasks {
		if run, err := api.Cancel(ctx, adminapi.Choice{ID: ids.await(t, name)}, false); run.ID != name || !isListed(name, adminapi.Cancelled) {
			t.Errorf("%s is not cancelled: %+v, %v", name, run, err)
		}
	}
}

func TestTheSubjectOfAnOutputIsItsRunUnlessOneIsCarried(t *testing.T) {
	t.Parallel()
	var subjects heard
	s := startPlainServer(t, func(_ http.ResponseWriter, r *http.Request, _ int) bool {
		subjects.Store(r.URL.Path[1:], r.Header.Get("Ce-Subject"))
		return true
	})
	const tasks = "do: [a: {set: '1'}]"
	reply := func(path string) string { return "sidestep.dev/reply: {uri: '" + s.url() + path + "'}" }
	i := install(t, callerYAML("carry: [subject]", "{uri: '"+s.url()+"outer-kn-sequence-0'}")+workflowYAML("inner", "", tasks)+
		workflowYAML("completes", reply("completes"), tasks)+
		workflowYAML("faults", reply("faults"), "do: [a: {raise: {error: {type: mine, status: 409}}}]")+
		workflowYAML("carries", reply("carries")+", sidestep.dev/channel: {carry: [subject]}", tasks), "")
	i.start(t)
	for name, want := range map[string]string{"completes": "order-7", "faults": "order-7", "carries": "lamp", "outer-kn-sequence-0": "lamp"} {
		ask(http.MethodPost, "http://"+i.listen+"/default/"+name, nil, "Ce-Specversion", "1.0", "Ce-Id", "order-7", "Ce-Source", "s", "Ce-Type", "t", "Ce-Subject", "lamp")
		if got := subjects.await(t, name); got != want {
			t.Errorf("%s: got the subject %q, want %q", name, got, want)
		}
	}
}

// callerYAML returns the Sequence "outer", whose first step is the workflow "inner".
func callerYAML(channelSpec, moreSteps string) string {
	return `apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: outer}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {awaitFlows: true, ` + channelSpec + `}}
  steps: [{ref: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepWorkflow, name: inner}}, ` + moreSteps + "]\n"
}

func TestAWorkflowInflatesTheInputThatAnotherFlowHandsIt(t *testing.T) {
	t.Parallel()
	i := install(t, callerYAML("", "")+workflowYAML("inner", "", "do: [a: {set: '{letters: length}'}]"), "")
	i.start(t)
	for letters, want := range map[int]string{3: `{"letters":3}`, 5 << 20: "larger than 4 MiB"} {
		var body bytes.Buffer
		z := gzip.NewWriter(&body)
		_, _ = io.WriteString(z, `"`+strings.Repeat("x", letters)+`"`)
		z.Close()
		_, got := ask(http.MethodPost, "http://"+i.listen+"/default/outer-kn-sequence-0", body.Bytes(), "Prefer", "wait=100",
			"Ce-Specversion", "1.0", "Ce-Id", "1", "Ce-Source", "s", "Ce-Type", "t", "Content-Type", "application/json", "Content-Encoding", "gzip")
		if !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
