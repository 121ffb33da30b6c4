package main

import (
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/command"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// wantCommand runs a sidestep command, and checks its exit status and that its output contains texts.
func (i *installation) wantCommand(t *testing.T, line string, status int, texts ...string) {
	t.Helper()
	var out transcript
	got := command.Run(t.Context(), command.Program{Name: "sidestep", Args: strings.Fields(line + " --address " + i.admin), Stdout: &out, Stderr: &out})
	printed := strings.Join(strings.Fields(out.tail(100)), " ")
	if got != status || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(printed, text) }) {
		t.Fatalf("sidestep %s: got %d, want %d and %q in:\n%s", line, got, status, texts, out.tail(100))
	}
}

// awaitRunAt waits until a run of the workflow "order" is listed at the given task and no other.
func (i *installation) awaitRunAt(t *testing.T, name, task string, reasons ...string) {
	t.Helper()
	await.For(t, name+" to wait at "+task, func() bool {
		runs, _ := (&adminapi.Client{URL: "http://" + i.admin}).Runs(t.Context(), adminapi.Choice{ID: name, Channel: "order"}, false)
		runs = slices.DeleteFunc(runs, func(r adminapi.Run) bool { return r.Channel != "default/order" })
		return len(runs) == 1 && slices.Equal(runs[0].Tasks, []string{task}) && slices.Contains(reasons, runs[0].Reason)
	})
}

func TestRunsAreMigratedInEveryKindOfWait(t *testing.T) {
	t.Parallel()
	var mended atomic.Bool
	var bodies sync.Map
	a := startApprover(t)
	s := startPlainServer(t, func(w http.ResponseWriter, r *http.Request, _ int) bool {
		if body, _ := io.ReadAll(r.Body); r.URL.Path == "/busy" {
			if first, _ := bodies.LoadOrStore(r.URL.Path, string(body)); first != string(body) {
				t.Errorf("a call is repeated with %s after %s", body, first)
			}
		}
		if !mended.Load() {
			w.WriteHeader(http.StatusInternalServerError)
		}
		return true
	})
	// Each run is named after the task at which it waits. The long summary makes the definition too large to store as one note.
	files := func(version string) string {
		task := func(name, fields string) string {
			return "\n- " + name + version + ": {if: '$workflow.input.id == \"" + name + "\"', " + fields + "}"
		}
		return newsBroker + workflowYAML("inner", "", "do: [a: {"+a.asks("inner", "1h")+"}]") +
			workflowYAML("order", inNews+", summary: "+strings.Repeat("x", 20<<10), "do:"+
				task("ask", a.asks("ask", "1h"))+
				task("stay", a.asks("stay", "1h"))+
				task("listen", listensFor("paid"+version))+
				task("inner", "run: {workflow: {namespace: default, name: inner, version: 1.0.0}}")+
				task("retry", "metadata: {sidestep.dev/retry: {retry: 9, backoffDelay: PT1H, backoffMax: PT1H}}, "+s.post("busy", "now"))+
				task("poll", "try: [a: {"+s.post("poll", ".")+"}], catch: {retry: {delay: PT1.5S}}")+
				task("dead", "do: [a: {"+a.post("a", ".")+"}, b: {"+s.post("dead", ".")+"}]")+
				"\n- last: {set: '"+version+"'}")
	}
	i := install(t, files("1"), "")
	i.start(t)
	for name, reason := range map[string]string{"ask": "answer", "stay": "answer", "listen": "answer", "inner": "answer", "retry": "retry", "poll": "delay"} {
		i.startRun(t, "order", name, `{"id":"`+name+`"}`)
		i.awaitRunAt(t, name, name+"1", reason)
	}
	i.startRun(t, "order", "dead", `{"id":"dead"}`)
	i.awaitRunAt(t, "dead", "dead1/b", adminapi.AsDeadLetter)
	i.wantCommand(t, "pause order", 0) // keep the runs from waking before the definition changes again
	edit := func(version string) {
		i.terminate(t)
		i.configure(t, files(version))
		i.start(t)
	}
	edit("2")

	const migrate = "migrate order --task ask1=ask2,listen1=listen2,inner1=inner2 --task retry1=retry2 --task poll1=poll2"
	i.wantCommand(t, "migrate order --task ask1", 2, "want OLD=NEW")
	i.wantCommand(t, "migrate order --task ask2=ask1", 1, `no task "ask1"`)
	i.wantCommand(t, migrate+" --task sty1=stay2", 1, "no run is moved", `the task "sty1"`)
	i.wantCommand(t, migrate+" --dry-run", 1, "5 would move, 1 would stay", "--task stay1=NEW")
	i.wantCommand(t, migrate+" --id ask", 0, "1 moved, 0 not moved")
	i.wantCommand(t, migrate+" --id ask", 0, "0 moved, 0 not moved, 1 had the newest")
	i.wantCommand(t, migrate, 1, "4 moved, 1 not moved, 1 had the newest")
	i.wantCommand(t, "runs order", 0, "task retry2", "task ask2", "task stay1")
	edit("3")
	i.wantCommand(t, "migrate order --id retry --task retry2=retry3", 0, "1 moved")

	mended.Store(true)
	i.wantCommand(t, "resume order", 0)
	i.announce(t, "paid2", "listen", "1")
	for _, name := range []string{"ask", "stay", "inner"} {
		wantLinkStatus(t, a.link(t, name), "1", http.StatusAccepted)
	}
	await.For(t, "the next attempt", func() bool {
		_, _ = (&adminapi.Client{URL: "http://" + i.admin}).TryNow(t.Context(), adminapi.Choice{All: true})
		return len(s.keysOf("/busy")) > 1
	})
	i.wantCommand(t, "dead redrive order --task dead1=dead3", 2, "add --newest")
	i.wantCommand(t, "dead redrive order --newest --task dead1=dead3", 0)
	for name, version := range map[string]string{"ask": "2", "stay": "1", "listen": "2", "inner": "2", "poll": "2", "retry": "3", "dead": "3"} {
		i.wantOutput(t, name, version)
	}
	for _, keys := range [][]string{s.keysOf("/busy"), s.keysOf("/dead")} {
		if len(keys) != 2 || keys[0] != keys[1] {
			t.Errorf("the call of a renamed task has got the keys %q, want one twice", keys)
		}
	}
	if asked := len(a.keysOf("/ask/ask")) + len(a.keysOf("/ask/inner")); asked != 2 {
		t.Errorf("two links were given in %d calls", asked)
	}
	i.awaitNoRunOfItsOwn(t)
}

func TestARunIsMigratedByAnyProcess(t *testing.T) {
	t.Parallel()
	config := configYAML(startNATS(t).config + "  claim-check: 'store: file://" + t.TempDir() + "'\n")
	files := func(eventType string) string {
		return newsBroker + workflowYAML("order", inNews, "do: ["+eventType+": {"+listensFor(eventType)+"}]") + config
	}
	key := filepath.Join(t.TempDir(), "key")
	both := map[string]*installation{"a": install(t, files("payed"), ""), "b": install(t, files("payed"), "")}
	for name, i := range both {
		i.args = []string{"--key", key}
		i.start(t)
		i.startRun(t, "order", name, `{"id":"`+name+`"}`)
		i.awaitRunAt(t, name, "payed", adminapi.ForAnswer)
	}
	for _, i := range both {
		i.configure(t, files("paid"))
		await.For(t, "the edit", func() bool {
			all, _ := (&adminapi.Client{URL: "http://" + i.admin}).Workflows(t.Context(), adminapi.Choice{NamesOnly: true})
			return len(all) == 1 && all[0].Tasks[0].Name == "paid"
		})
	}
	for name, i := range both { // must work through either dispatcher, though only one manages the waiting runs
		i.wantCommand(t, "migrate order --task payed=paid --id "+name, 0, "1 moved")
		i.announce(t, "paid", name, "1")
		i.wantOutput(t, name, "[1]")
	}
}

func TestARunThatMakesACallIsNotCountedAsMoved(t *testing.T) {
	t.Parallel()
	a, answer := startApprover(t), make(chan struct{})
	defer close(answer)
	var calls atomic.Int64
	s := startPlainServer(t, func(http.ResponseWriter, *http.Request, int) bool {
		calls.Add(1)
		<-answer
		return true
	})
	files := func(last string) string {
		return workflowYAML("order", "", "do: [ask: {"+a.asks("ask", "1h")+"}, "+last+": {"+s.post("ship", ".")+"}]")
	}
	i := install(t, files("ship"), "")
	i.start(t)
	i.startRun(t, "order", "asked", "1")
	i.awaitRunAt(t, "asked", "ask", adminapi.ForAnswer)
	wantLinkStatus(t, a.link(t, "ask"), "1", http.StatusAccepted)
	await.For(t, "the call", func() bool { return calls.Load() > 0 })
	i.configure(t, files("send"))
	await.For(t, "the edit", func() bool {
		all, _ := (&adminapi.Client{URL: "http://" + i.admin}).Workflows(t.Context(), adminapi.Choice{NamesOnly: true})
		return len(all) == 1 && all[0].Tasks[1].Name == "send"
	})
	for range 2 { // a second request must still report the run as busy, not as already moved
		i.wantCommand(t, "migrate order --task ship=send --id asked", 0, "0 moved, 0 not moved, 0 had the newest", "1 busy")
	}
}
