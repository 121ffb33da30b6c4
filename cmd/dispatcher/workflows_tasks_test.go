package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// Each run stops at a task named x, but each x is in a different task list.
func TestRunsNameTheirTasksAlsoAfterARestart(t *testing.T) {
	t.Parallel()
	s := startPlainServer(t, func(w http.ResponseWriter, r *http.Request, _ int) bool {
		if status := map[string]int{"/broken": http.StatusInternalServerError, "/busy": http.StatusServiceUnavailable}[r.URL.Path]; status != 0 {
			w.WriteHeader(status)
		}
		return false
	})
	broken := "x: {" + s.post("broken", `"SECRET"`) + "}"
	i := install(t, newsBroker+workflowYAML("order", inNews+", sidestep.dev/channel: {delivery: {retry: 9, backoffPolicy: linear, backoffDelay: PT10M}}", `do: [
  choose: {switch: [a: {when: . == 1, then: early}, b: {when: . == 2, then: retried}, c: {when: . == 3, then: both},
    d: {when: . == 4, then: heard}]},
  late: {try: [x: {`+s.post("ok", "1")+`}, y: {raise: {error: {type: a, status: 400}}}], catch: {do: [`+broken+`]}},
  early: {do: [`+broken+`]},
  retried: {do: [x: {`+s.post("busy", "1")+`}]},
  heard: {fork: {branches: [x: {listen: {to: {one: {with: {type: a}}}}}, y: {wait: PT1H}]}},
  both: {fork: {branches: [x: {wait: PT1H}, y: {do: [x: {wait: PT2H}]}]}}]`), "")
	i.start(t)
	api := adminapi.Client{URL: "http://" + i.admin}
	cases := []struct{ id, tasks, why string }{
		{"0", "[late/catch/x]", "dead: at task late/catch/x of order; task /do/1/late/catch/do/0/x: Answered 500"},
		{"1", "[early/x]", "dead: at task early/x of order; task /do/2/early/do/0/x: Answered 500"},
		{"2", "[retried/x]", "waiting: for its next attempt at task retried/x of order; answered 503"},
		{"3", "[both/x both/y/x]", "; it sleeps in its task"},
		{"4", "[heard/x heard/y]", "waiting: for an answer or an event at tasks heard/x, heard/y of order"},
	}
	for _, c := range cases {
		i.startRun(t, "order", c.id, c.id)
	}
	check := func() {
		t.Helper()
		var said string
		defer func() { t.Log(said) }()
		for _, c := range cases {
			await.For(t, c.why, func() bool {
				seen, _ := api.Events(t.Context(), adminapi.Choice{ID: c.id})
				places := seen.Stored
				for _, e := range seen.Events {
					places = append(places, e.Now...)
				}
				runs, _ := api.Runs(t.Context(), adminapi.Choice{Task: strings.Fields(strings.Trim(c.tasks, "[]"))[0]}, false)
				said = fmt.Sprint(places, runs)
				return len(places) == 1 && fmt.Sprint(places[0].Tasks) == c.tasks &&
					strings.Contains(fmt.Sprintf("%s: %s; %s", places[0].State, places[0].Text, places[0].Because), c.why) &&
					len(runs) == 1 && runs[0].ID == c.id && fmt.Sprint(runs[0].Tasks) == c.tasks
			})
		}
		await.For(t, "the runs to be counted", func() bool {
			all, _ := api.Workflows(t.Context(), adminapi.Choice{})
			text, _ := json.Marshal(all)
			said = string(text)
			return len(all) == 1 && !all[0].Partly &&
				fmt.Sprint(all[0].Stored) == "map[both/x:{1 0} both/y/x:{1 0} early/x:{0 1} heard/x:{1 0} heard/y:{1 0} late/catch/x:{0 1} retried/x:{1 0}]"
		})
		if strings.Contains(said, "SECRET") || strings.Contains(said, "http://") {
			t.Error("the tasks are shown with their arguments")
		}
	}
	check()
	for series, want := range map[string]string{
		`sidestep_workflow_tasks_total{channel="order",namespace="default",task="choose"}`:                   "5",
		`sidestep_workflow_faults_total{channel="order",ending="failed",namespace="default",task="early/x"}`: "1",
	} {
		await.For(t, series, func() error { // poll, because the metric is updated only after the record is stored
			if got := i.metric(t, series); got != want {
				return fmt.Errorf("it is %q, want %s", got, want)
			}
			return nil
		})
	}
	i.terminate(t)
	i.start(t)
	check()
}

func TestASenderCannotSayAtWhichTaskItsRunStands(t *testing.T) {
	t.Parallel()
	i := install(t, workflowYAML("order", "", "do: [approve: {wait: PT1H}, ship: {wait: PT1H}]"), "")
	i.start(t)
	for id, more := range map[string][]string{"delayed": {"Ce-Deliverafter", "PT1H"}, "unreadable": {"Content-Type", "application/json"}} {
		header := append(more, "Ce-Specversion", "1.0", "Ce-Id", id, "Ce-Source", "/", "Ce-Type", "t", "Ce-Knativeerrorcode", "500", "Ce-Sidesteptask", "ship")
		if status, text := ask(http.MethodPost, "http://"+i.listen+"/default/order", []byte("{"), header...); status != http.StatusAccepted {
			t.Fatalf("got %d %s", status, text)
		}
	}
	dead := i.awaitDeadLetters(t, 1)
	var runs []adminapi.Run
	await.For(t, "both runs", func() bool {
		runs, _ = (&adminapi.Client{URL: "http://" + i.admin}).Runs(t.Context(), adminapi.Choice{}, false)
		return len(runs) == 2
	})
	if len(runs[0].Tasks)+len(runs[1].Tasks) > 0 || dead[0].Task != "" {
		t.Errorf("got the runs %+v, and a dead letter at %q", runs, dead[0].Task)
	}
}
