package main

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestOperatorsFindAndCancelRunsOfWorkflows(t *testing.T) {
	t.Parallel()
	s := startPlainServer(t, func(w http.ResponseWriter, r *http.Request, _ int) bool {
		switch r.URL.Path {
		case "/broken":
			w.WriteHeader(http.StatusInternalServerError)
		case "/never":
			<-r.Context().Done()
		}
		return false
	})
	other := startPlainServer(t, nil) // serves the task "first", so that calls hanging on s cannot delay it
	first := "first: {" + other.post("ok", "1") + "}, "
	cases := []struct{ name, tasks, want string }{
		{"pure", "a: {set: '1'}", "done: it has reached its end"},
		{"caught", "a: {try: [b: {" + s.post("broken", "1") + "}], catch: {}}", "done: it has reached its end"},
		{"raises", first + "a: {raise: {error: {type: mine, status: 409, title: Mine}}}", "faulted: raises has ended with an error; task /do/1/a: Mine"},
		{"sleeps", first + "rest ü: {wait: PT1H}", "; it sleeps in its task rest ü"},
		{"retries", "a: {try: [b: {" + s.post("broken", "1") + "}], catch: {retry: {delay: PT1H}}}", "; it sleeps in its task a"},
		{"hangs", first + "long: {" + s.post("never", "1") + "}", "at task long of hangs since"},
	}
	var yaml string
	for _, c := range cases {
		yaml += workflowYAML(c.name, "", "do: ["+c.tasks+"]")
	}
	i := install(t, yaml, "")
	i.start(t)
	api := adminapi.Client{URL: "http://" + i.admin}
	says := func(id, want string) {
		t.Helper()
		var said string
		defer func() { t.Logf("%s: %s", id, said) }()
		await.For(t, want, func() bool {
			seen, _ := api.Events(t.Context(), adminapi.Choice{ID: id})
			places := seen.Stored
			for _, e := range seen.Events {
				places = append(places, e.Now...)
			}
			said = fmt.Sprint(places)
			return len(places) == 1 && strings.Contains(fmt.Sprintf("%s: %s; %s", places[0].State, places[0].Text, places[0].Because), want)
		})
	}
	for _, c := range cases {
		i.startRun(t, c.name, c.name, "")
		says(c.name, c.want)
	}
	await.For(t, "the store to have the run asleep", func() bool {
		runs, _ := api.Runs(t.Context(), adminapi.Choice{ID: "sleeps"}, false)
		return len(runs) == 1 && runs[0].Reason == adminapi.ForDelay && slices.Equal(runs[0].Tasks, []string{"rest ü"})
	})
	for _, id := range []string{"sleeps", "hangs"} {
		if _, err := api.Cancel(t.Context(), adminapi.Choice{ID: id}, false); err != nil {
			t.Fatal(err)
		}
		if got := i.outputOf(id); !strings.Contains(got, `"cancelled":true`) {
			t.Errorf("the caller of %s gets %s", id, got)
		}
	}
}

func TestAWorkflowThatDeduplicatesRunsOnceForAKey(t *testing.T) {
	t.Parallel()
	s := startPlainServer(t, nil)
	i := install(t, workflowYAML("order", "sidestep.dev/channel: {deduplicate: 1h}", "do: [a: {"+s.post("charge", ".")+"}]"), "")
	url := i.start(t)
	for range 3 {
		if status, text := ask(http.MethodPost, url, []byte("7"), "Idempotency-Key", "a", "Prefer", "wait=100"); status != http.StatusOK || text != "7" {
			t.Errorf("got %d %s", status, text)
		}
	}
	if i.terminate(t); len(s.keysOf("/charge")) != 1 {
		t.Errorf("got the calls %q, want one", s.keysOf("/charge"))
	}
}

func TestAStepInAWorkflowsPlaceDoesNotGetItsRuns(t *testing.T) {
	t.Parallel()
	var restored atomic.Bool
	s := startPlainServer(t, func(w http.ResponseWriter, r *http.Request, _ int) bool {
		if r.URL.Path == "/busy" && !restored.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		return false
	})
	definition := workflowYAML("order", "sidestep.dev/channel: {delivery: {retry: 1000, backoffPolicy: linear, backoffDelay: PT1.1S}}",
		"do: [a: {"+s.post("first", "1")+"}, b: {"+s.post("busy", "2")+"}]")
	i := install(t, definition, "")
	i.start(t)
	api := adminapi.Client{URL: "http://" + i.admin}
	runIs := func(reason string) func() bool {
		return func() bool {
			runs, _ := api.Runs(t.Context(), adminapi.Choice{ID: "a"}, false)
			return len(runs) == 1 && runs[0].Reason == reason && runs[0].Event.Type == adminapi.StoredRunType
		}
	}
	i.startRun(t, "order", "a", "")
	await.For(t, "the run to be stored", runIs(adminapi.ForRetry))
	i.configure(t, `{apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, metadata: {name: order}}
---
{apiVersion: messaging.knative.dev/v1, kind: Subscription, metadata: {name: order}, spec: {
  channel: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, name: order}, subscriber: {uri: "`+s.url()+`plain"}}}`)
	await.For(t, "a dead letter, or a call", func() bool { return runIs(adminapi.AsDeadLetter)() || len(s.keysOf("/plain")) > 0 })
	if len(s.keysOf("/plain")) > 0 {
		t.Fatal("the step has got the run's data and definition")
	}
	i.terminate(t)
	restored.Store(true)
	i.configure(t, definition)
	i.start(t)
	await.For(t, "the run to go on after a redrive", func() bool {
		_, err := api.Redrive(t.Context(), adminapi.Choice{All: true}, adminapi.Unlimited, nil)
		return err == nil && i.outputOf("a") == "2"
	})
}
