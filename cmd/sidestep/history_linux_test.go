package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

// shop has a workflow that branches on its input's "do" field. The Sequence is only there for the test to learn the URL.
const shop = `apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: greet}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {history: %[2]s}}
  steps: [{uri: %[1]s/print}]
---
apiVersion: eventing.knative.dev/v1
kind: Broker
metadata: {name: news, annotations: {eventing.knative.dev/broker.class: Sidestep}}
---
document:
  dsl: '1.0.3'
  namespace: default
  name: order
  version: '1.0.0'
  metadata:
    sidestep.dev/broker: news
    sidestep.dev/channel: {deduplicate: 1h, history: %[2]s}
    sidestep.dev/targets:
      leaf: {ref: {apiVersion: flows.knative.dev/v1, kind: Sequence, name: leaf}}
      pair: {ref: {apiVersion: flows.knative.dev/v1, kind: Parallel, name: pair}}
    sidestep.dev/labels: {way: '${ .do }'}
do:
  - charge:
      call: http
      with: {method: post, endpoint: '%[1]s/charge', body: '${ . }'}
      output: {as: '${ $input + . }'}
  - many:
      if: .do == "many"
      for: {in: '[range(1099)]'}
      do: [{ping: {call: http, with: {method: get, endpoint: '%[1]s/charge'}}}]
  - decline:
      if: .do == "decline"
      raise: {error: {type: 'https://shop.example/declined', status: 402, title: Declined}}
  - either:
      if: .do == "sleep"
      fork:
        compete: true
        branches:
          - hear: {listen: {to: {one: {with: {type: paid}}}}}
          - rest: {wait: P1D}
  - ship:
      if: .do == "fail"
      metadata: {sidestep.dev/retry: {retry: 2, backoffDelay: PT0.01S}}
      call: http
      with: {method: post, endpoint: '%[1]s/broken'}
  - insist:
      if: .do == "insist"
      try: [{ship: {call: http, with: {method: post, endpoint: '%[1]s/broken'}}}]
      catch: {retry: {delay: PT0.01S, limit: {attempt: {count: 2}}}}
  - pages:
      if: .do == "split"
      metadata: {sidestep.dev/parallel: 8}
      for: {in: '[range(60) | if . == 27 then "broken" else "print" end]'}
      do: [{read: {run: {workflow: {namespace: default, name: page, version: '1.0.0', input: {path: '${ $item }'}}}}}]
  - ahead:
      if: .do == "ahead"
      metadata: {sidestep.dev/parallel: 16}
      for: {in: '[range(16) | if . == 0 then "broken" else "slow" end]'}
      do: [{read: {run: {workflow: {namespace: default, name: page, version: '1.0.0', input: {path: '${ $item }'}}}}}]
  - naps:
      if: .do == "naps"
      metadata: {sidestep.dev/parallel: 2}
      for: {in: '["nap", "stall"]'}
      do: [{read: {run: {workflow: {namespace: default, name: page, version: '1.0.0', input: {path: '${ $item }'}}}}}]
  - pairs:
      if: .do == "pairs"
      metadata: {sidestep.dev/parallel: 8}
      for: {in: '[range(8)]'}
      do: [{read: {call: event, with: {target: pair, event: {type: pair, data: '${ "pair \($index)" }'}}}}]
      output: {as: '${ $input }'}
  - rest:
      if: .do == "pairs"
      wait: P1D
  - leaves:
      if: .do == "leaves"
      metadata: {sidestep.dev/parallel: 64}
      for: {in: '[range(64)]'}
      do: [{read: {call: event, with: {target: leaf, event: {type: leaf, data: '${ "\(.do) \($index)" }'}}}}]
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: leaf}
spec: {steps: [{uri: %[1]s/ocr}]}
---
document: {dsl: '1.0.3', namespace: default, name: page, version: '1.0.0'}
do:
  - nap: {if: .path == "nap", wait: P1D}
  - ocr: {call: http, with: {method: post, endpoint: '%[1]s/{path}'}}
---
apiVersion: flows.knative.dev/v1
kind: Parallel
metadata: {name: pair}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {join: {within: 1h}}}
  branches: [{subscriber: {uri: %[1]s/print}}, {subscriber: {uri: %[1]s/ocr}}]
`

// openShop runs the shop flows with the given history setting. The returned function replaces the dispatcher with a new process.
func openShop(t *testing.T, history string) (w *session, restart func()) {
	t.Helper()
	if testing.Short() {
		t.Skip("builds the programs")
	}
	programs, err := build()
	if err != nil {
		t.Fatal(err)
	}
	services := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/broken":
			w.WriteHeader(http.StatusInternalServerError)
		case "/stall":
			select {
			case <-r.Context().Done():
			case <-t.Context().Done():
			}
		case "/slow":
			time.Sleep(500 * time.Millisecond)
		case "/ocr":
			if body, _ := io.ReadAll(r.Body); regexp.MustCompile(`6[123]`).Match(body) {
				http.Error(w, "smudged "+string(body), http.StatusUnprocessableEntity)
			}
		case "/charge":
			if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), "hang") {
				select {
				case <-r.Context().Done():
				case <-t.Context().Done():
				}
			}
			w.Header().Set("Content-Type", "application/json")
			io.WriteString(w, `{"receipt":"r-77"}`)
		}
	}))
	t.Cleanup(services.Close)
	w = &session{t: t, dir: t.TempDir(), sidestep: filepath.Join(programs, "sidestep")}
	file := filepath.Join(w.dir, "shop.yaml")
	if err := os.WriteFile(file, fmt.Appendf(nil, shop, services.URL, history), 0o600); err != nil {
		t.Fatal(err)
	}
	var run *exec.Cmd
	restart = func() {
		if run != nil {
			run.Process.Signal(os.Interrupt)
			run.Wait()
		}
		run = exec.Command(filepath.Join(programs, "dispatcher"), "standalone", "-f", file, "--listen", "127.0.0.1:0",
			"--admin", "127.0.0.1:0", "--data", filepath.Join(w.dir, "data"), "--output", "json", "--log-format", "json")
		w.admin, w.url = "", ""
		w.start(run)
	}
	restart()
	return w, restart
}

// order posts an order whose ID names the branch to take, and checks the status. Unless want is 202, it waits for the answer.
func (w *session) order(branch string, want int) {
	w.t.Helper()
	address := strings.Replace(w.url, "greet-kn-sequence-0", "order", 1)
	req, err := http.NewRequestWithContext(w.t.Context(), http.MethodPost, address, strings.NewReader(`{"do":"`+branch+`"}`))
	if err != nil {
		w.t.Fatal(err)
	}
	req.Header = http.Header{"Idempotency-Key": {branch}, "Content-Type": {"application/json"}}
	if want != http.StatusAccepted {
		req.Header.Set("Prefer", "wait=60")
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		w.t.Fatal(err)
	}
	if resp.Body.Close(); resp.StatusCode != want {
		w.t.Fatalf("%s was answered %s, want %d", branch, resp.Status, want)
	}
}

// tells checks that a command's output contains each text. A text prefixed with "!" must be absent.
func (w *session) tells(line string, texts ...string) {
	w.t.Helper()
	out, _ := exec.Command(w.sidestep, append(strings.Fields(line), "--address", w.admin)...).CombinedOutput()
	for _, text := range texts {
		if bare, not := strings.CutPrefix(text, "!"); strings.Contains(string(out), bare) == not {
			w.t.Errorf("sidestep %s: want %q in\n%.2500s", line, text, out)
		}
	}
}

// takesEachBranch posts an order for each of several branches, and waits until each run has ended or is waiting.
func (w *session) takesEachBranch() {
	w.t.Helper()
	for branch, end := range map[string]string{"many": "is completed", "decline": "is faulted", "sleep": "  until  ", "fail": "dead redrive", "insist": "dead redrive"} {
		w.order(branch, http.StatusAccepted)
		w.until(end, "why "+branch)
	}
}

func (w *session) tellsTheTruth() {
	w.t.Helper()
	w.tells("why many", "many is completed", "!is at", "1100 calls")
	w.tells("why decline", "decline is faulted", "Declined", "!is completed")
	w.tells("why sleep", "sleep is waiting", "when it goes on by itself", "!timeout")
	w.tells("why fail", "dead letter at task ship", "after 3 attempts", " 4 calls")
	w.tells("why insist", "dead letter at task insist/ship", "after 3 attempts", " 4 calls")
	w.tells("dead show fail", "after 3 attempts", "input of ship\n"+`{"do":"fail","receipt":"r-77"}`, `!"definition"`, "--newest")
}

func TestRunsAreToldTrulyWithoutHistory(t *testing.T) {
	w, _ := openShop(t, "{keep: 0s}")
	w.takesEachBranch()
	w.tellsTheTruth()
	w.tells("why many", "calls not shown")
	w.tells("runs --status all", "History has no such run")
}

func TestHistoryTellsRunsAfterARestart(t *testing.T) {
	w, restart := openShop(t, "{data: true}")
	w.takesEachBranch()
	w.order("plain", http.StatusOK)
	w.post("hello")
	w.until("3  completed\n1  faulted\n1  unfinished\n2  dead\n0  cancelled\n7  in all", "runs --count")
	w.tellsTheTruth()
	restart()
	w.tellsTheTruth()
	w.tells("why many", "the calls of 1099 rounds went well", "!many[500]")
	w.tells("why many --all", "many[500]")
	w.tells("why plain", "default/order 1.0.0, completed after", "way=plain", "!r-77")
	w.tells("why plain --data", "charge gave 200", `{"receipt":"r-77"}`)
	w.tells("why plain -o json", `"state":"done"`, `"status":"completed"`, `"task":"charge"`)
	w.tells("why hello --data", "hello is completed", "print got", `{"hello":"world"}`)
	w.tells("runs order --status faulted,dead --since yesterday", "decline: Declined", "way=fail", "!plain")
	w.tells("runs --label way=plain", "plain", "!decline")
	w.tells("runs greet --status all", "hello", "!plain")
	w.tells("runs --slower-than 1h", "no such run")
	w.tells("runs --ended-since 1h", "plain", "!sleep")
	w.tells("runs --ended-until 1h", "no such run")
	w.tells("runs --caught", "no such run") // the catch clause of "insist" only retries
	w.tells("runs --until 1h", "no such run")
	w.tells("runs", "sleep", "!plain")

	w.tells("forget plain", "add --yes")
	w.tells("forget sleep --yes", "is unfinished in order")
	w.tells("forget fail --yes", "its dead letter at order")
	if out, status := onTerminal(t, w.dir, "n\n", w.sidestep, "forget", "plain", "--address", w.admin); status != 1 || !strings.Contains(out, "nothing was erased") {
		t.Errorf("after a no, forget ends with %d and\n%s", status, out)
	}
	w.order("plain", http.StatusOK)
	w.tells("forget plain --yes", "1 run and 1 kept answer")
	w.tells("why plain", "no run", "was erased")
	w.order("plain", http.StatusGone) // the erased run's ID is still reserved

	w.order("hang", http.StatusAccepted)
	w.until("hang", "runs --reason step")
	w.tells("cancel hang --yes", "its call at task charge of order")
}

func TestWhyNamesTheFailedRoundFirst(t *testing.T) {
	w, restart := openShop(t, "{}")
	w.order("split", http.StatusBadGateway)
	w.until(" 0  unfinished\n 2  dead", "runs --count")
	for range 2 {
		w.tells("why split", "of order\n  round    pages[27]\n  item     \"broken\"", "the inner run of pages[27] is a dead letter", "rounds went well", "!is completed")
		w.whyIsShort("split", "split is a dead letter", "dead redrive --id split")
		restart()
	}
}

// History returns only a few of the rounds. The other rounds end after the failed round, and must not be taken for its redrive.
func TestWhyDoesNotGiveAFailedRoundTheEndOfAnother(t *testing.T) {
	w, _ := openShop(t, "{}")
	w.order("ahead", http.StatusBadGateway)
	w.until(" 0  unfinished\n 2  dead", "runs --count")
	w.tells("why ahead", "the inner run of ahead[0] is a dead letter", "!is completed")
}

func TestRunsDoesNotGiveASleepingRoundTheCallOfAnother(t *testing.T) {
	w, _ := openShop(t, "{}")
	w.order("naps", http.StatusAccepted)
	w.until("the call to end at task ocr", "runs")
	w.until("its time at task nap", "runs")
	w.tells("runs --reason delay", "its time at task nap")
}

func TestWhyKnowsThatTheRoundsOfAParallelHaveEnded(t *testing.T) {
	w, _ := openShop(t, "{keep: 0s}")
	w.order("pairs", http.StatusAccepted)
	w.until("it sleeps in its task rest", "why pairs")
	w.url = strings.Replace(w.url, "greet-kn-sequence-0", "pair-kn-parallel", 1)
	w.postData("other", "smudged 61")
	w.until("other", "dead list")
	w.tells("why pairs --all", "is completed", "!unknown")
}

// whyIsShort checks that "why" fits 40 lines, has the given beginning, and offers only the given command.
func (w *session) whyIsShort(id, begins, command string) {
	w.t.Helper()
	out, err := exec.Command(w.sidestep, "why", id, "--address", w.admin).Output()
	text := string(out)
	if err != nil || strings.Count(text, "\n") > 40 || !strings.HasPrefix(text, begins) ||
		!strings.Contains(text, command) || strings.Count(text, "sidestep ") != strings.Count(text, command) {
		w.t.Errorf("want at most 40 lines that begin with %q and offer only %q, got %v and\n%.4000s", begins, command, err, out)
	}
}

func TestWhyPutsARunBeforeItsInnerRunsWithAndWithoutHistory(t *testing.T) {
	for _, history := range []string{"{}", "{keep: 0s}"} {
		w, restart := openShop(t, history)
		w.tells("pause leaf", "is paused")
		w.order("leaves", http.StatusAccepted)
		w.until("each of 64 inner runs is waiting", "why leaves")
		w.until("when it goes on by itself, in 36", "why leaves")
		w.whyIsShort("leaves", "leaves is waiting", "resume default/leaf")
		w.tells("resume leaf")
		for range 2 {
			for _, text := range []string{"dead redrive --id leaves", `smudged "leaves 61"`, `smudged "leaves 62"`, `smudged "leaves 63"`} {
				w.until(text, "why leaves")
			}
			w.tells("why leaves", "!is completed")
			w.whyIsShort("leaves", "leaves is a dead letter at task leaves/read", "dead redrive --id leaves")
			restart()
		}
	}
}

func TestHistorySaysWhatADamagedDatabaseHasTaken(t *testing.T) {
	w, restart := openShop(t, "{}")
	w.order("sleep", http.StatusAccepted)
	w.until("sleep", "runs --label way=sleep")
	w.until("  until  ", "why sleep")
	folder := filepath.Join(w.dir, "data", "history")
	if err := errors.Join(os.RemoveAll(folder), os.Mkdir(folder, 0o700),
		os.WriteFile(filepath.Join(folder, "history.db"), []byte(strings.Repeat("x", 8192)), 0o600)); err != nil {
		t.Fatal(err)
	}
	restart()
	w.tells("forget other --yes", "history.db.damaged")
	w.tells("cancel sleep --yes", "stored for task either/")
	w.until("cancelled          -", "runs --status cancelled")
	w.tells("forget sleep --yes", "is erased", "history.db.damaged")
}
