//go:build unix

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/powercut"
)

// witnessedFiles returns two workflows that call server: a quick one, and one with every kind of task that calls or waits. If
// durability is "", they are also valid for the older release lastWithoutCallLog.
func witnessedFiles(server, durability string) string {
	says := func(task string) string {
		return `'${ {run: $workflow.input.run, task: "` + task + `", after: [.. | numbers], at: now} }'`
	}
	at := func(path, task string) string {
		return `call: http, with: {method: post, endpoint: "` + server + path + `", body: ` + says(task) + `}`
	}
	call := func(task string) string { return task + ": {" + at("call", task) + "}" }
	const patiently = "{retry: 100, backoffPolicy: linear, backoffDelay: PT0.01S}"
	once := "{}"
	if durability == "calls" { // give retries to non-repeatable calls; otherwise a kill during such a call would end the run
		once = `{sidestep.dev/repeatable: "false", sidestep.dev/retry: ` + patiently + "}"
	}
	inner, retries := "sidestep.dev/channel: {durability: "+durability+"}", "{sidestep.dev/retry: "+patiently+"}"
	if durability == "" {
		inner, retries = "sidestep.dev/channel: {delivery: "+patiently+"}", "{}"
	}
	outer, output := inner+", "+inNews+", sidestep.dev/reply: {uri: '"+server+"event'}", "output: {as: "+says("output")+"}\n"
	return newsBroker + "---\n{apiVersion: eventing.knative.dev/v1, kind: Trigger, metadata: {name: told}, spec: {broker: news, subscriber: {uri: '" + server + "event'}}}\n" +
		workflowYAML("quick", outer, output+"do: ["+strings.Join([]string{call("a"), call("b"), call("c"), call("d"), call("e")}, ", ")+"]") +
		workflowYAML("inner", inner, "do: ["+call("in")+", rest: {if: . % 4 == 0, wait: PT1.1S}, "+call("out")+"]") +
		workflowYAML("order", outer, output+`do:
- `+call("charge")+`
- decide: {switch: [even: {when: . % 2 == 0, then: refund}]}
- parcel: {then: both, `+at("call", "parcel")+`}
- `+call("refund")+`
- both: {fork: {branches: [left: {do: [`+call("l1")+`, `+call("l2")+`]}, right: {metadata: `+once+`, do: [`+call("r1")+`, `+call("r2")+`]}]}}
- race: {fork: {compete: true, branches: [`+call("hare")+`, `+call("tortoise")+`]}}
- nap: {wait: PT0.02S}
- each:
    metadata: {sidestep.dev/parallel: 2}
    for: {in: [1, 2, 3]}
    do: [pick: {`+at("call", `pick\($item)`)+`}, pack: {`+at("call", `pack\($item)`)+`}]
- attempts: {metadata: `+retries+`, `+at("flaky", "attempts")+`}
- retries: {try: [try: {`+at("flaky", "try")+`}], catch: {retry: {delay: PT0.01S}}}
- tell: {emit: {event: {with: {source: /order, type: told, data: `+says("tell")+`}}}, output: {as: $input}}
- sleep: {if: . % 2 == 0, wait: PT1.1S}
- ask: {metadata: {sidestep.dev/answers-within: 1d}, `+at("call", "ask")+`}
- inner: {run: {workflow: {namespace: default, name: inner, version: 1.0.0, input: {run: '${ $workflow.input.run }', after: '${ . }'}}}}
- `+call("last"))
}

// ordeal is a set of dispatchers that run workflows under load, while a test server (the witness) checks every call.
type ordeal struct {
	*witness
	t         *testing.T
	random    *rand.Rand
	processes []*installation
	client    *http.Client
	endLoad   func()
	// posted lists all runs, accepted or not. asked lists the accepted runs whose callers want the answer. witness.mu guards both.
	posted, asked []string
	refusals      []int // the statuses with which links have refused answers; witness.mu guards it
}

// newOrdeal prepares the processes without starting them.
func newOrdeal(t *testing.T, durability, config string, processes int) *ordeal {
	o := &ordeal{
		witness: newWitness(t.Context()), t: t, random: rand.New(rand.NewPCG(seed(t), 0)),
		client: &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: 16}}, // time out, as a suspended process never answers
	}
	o.answerLate = func(link string, answer []byte) {
		to, _ := url.Parse(link)
		status := 0
		// A process that was frozen says 408 on the connections whose deadline has passed meanwhile.
		for (status == 0 || status == http.StatusRequestTimeout || status >= 500) && sleep.For(o.ctx, rand.N(200*time.Millisecond)) {
			status = o.post(to.Path, answer, "")
		}
		if status/100 == 4 {
			o.mu.Lock()
			defer o.mu.Unlock()
			o.refusals = append(o.refusals, status)
		}
	}
	var args []string
	if processes > 1 {
		config, args = config+"  claim-check: 'store: file://"+t.TempDir()+"'\n", []string{"--key", filepath.Join(t.TempDir(), "key")}
	}
	files := witnessedFiles(startEndpoint(t, o.witness).url(), durability) + configYAML(config)
	for range processes {
		i := install(t, files, filepath.Join(t.TempDir(), "data"))
		i.args, o.processes = args, append(o.processes, i)
	}
	return o
}

// post posts JSON to a random process. It returns the status, or 0 if the request failed.
func (o *ordeal) post(path string, body []byte, token string) int {
	r, _ := http.NewRequestWithContext(o.ctx, http.MethodPost, "http://"+o.processes[rand.IntN(len(o.processes))].listen+path, bytes.NewReader(body))
	if r.Header.Set("Content-Type", "application/json"); token != "" {
		r.Header.Set("Sidestep-Token", token)
	}
	answer, err := o.client.Do(r)
	if err != nil {
		return 0
	}
	defer answer.Body.Close()
	_, _ = io.Copy(io.Discard, answer.Body)
	return answer.StatusCode
}

// begin starts the processes and the load. The load pauses while many runs are open, so that kills also hit runs during recovery.
func (o *ordeal) begin() {
	senders, maxOpen := 4, scaled(24, 60)
	for _, i := range o.processes {
		i.start(o.t)
	}
	ctx, cancel := context.WithCancel(o.ctx)
	var sending sync.WaitGroup
	o.endLoad = func() { cancel(); sending.Wait() }
	o.t.Cleanup(o.endLoad)
	for range senders {
		sending.Go(func() {
			for sleep.For(ctx, rand.N(80*time.Millisecond)) {
				if look(o.witness, func() bool { return len(o.open) < maxOpen }) {
					o.startRun([]string{"quick", "order"}[rand.IntN(2)], rand.IntN(4) == 0)
				}
			}
		})
	}
}

// startRun posts a run without retrying. A run that was not accepted may or may not start.
func (o *ordeal) startRun(workflow string, asks bool) {
	o.mu.Lock()
	name, token := fmt.Sprint(workflow, len(o.posted)), ""
	o.posted = append(o.posted, name)
	if o.mu.Unlock(); asks {
		token = tokenOf(name)
	}
	if o.post("/default/"+workflow, []byte(`{"run":"`+name+`"}`), token)/100 != 2 {
		return
	}
	if o.accepted(name); asks {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.asked = append(o.asked, name)
	}
}

// awaitCalls waits for a random number of further calls, up to limit.
func (o *ordeal) awaitCalls(limit int) {
	enough := look(o.witness, func() int { return len(o.answered) }) + limit/10 + o.random.IntN(limit-limit/10)
	o.await("more calls", func() bool { return len(o.answered) >= enough })
}

// await waits until the given condition is true. On timeout it logs where the unfinished runs are stuck.
func (o *ordeal) await(what string, holds func() bool) {
	o.t.Helper()
	held := false
	defer func() {
		if !held {
			o.endLoad()
			time.Sleep(20 * time.Second) // let healthy runs finish, so that only stuck ones are logged
			for _, name := range o.openRuns() {
				o.t.Logf("%s has called %v", name, look(o.witness, func() []string { return slices.Sorted(maps.Keys(o.run(name).tasks)) }))
			}
			runs, err := (&adminapi.Client{URL: "http://" + o.processes[0].admin, HTTP: o.client}).Runs(o.ctx, adminapi.Choice{Limit: 10}, false)
			o.t.Errorf("open: %.20q\nstored: %+v %v", o.openRuns(), runs, err)
			o.report()
		}
	}()
	await.For(o.t, what, func() bool { return look(o.witness, holds) })
	held = true
}

func (o *ordeal) openRuns() []string {
	return look(o.witness, func() []string { return slices.Sorted(maps.Keys(o.open)) })
}

func (o *ordeal) hasFaults() bool { return look(o.witness, func() bool { return len(o.faults) > 0 }) }

func (o *ordeal) kill() {
	o.awaitCalls(150)
	i := o.processes[o.random.IntN(len(o.processes))]
	i.alive(o.t)
	i.kill()
	i.start(o.t)
}

// freeze suspends process i until another process has finished i's runs. If untilTheyEnd is false, the first repeated call also
// ends the wait.
func (o *ordeal) freeze(i *installation, untilTheyEnd bool) {
	o.awaitCalls(400)
	unfinished := look(o.witness, func() []string {
		return slices.DeleteFunc(slices.Clone(o.posted), func(name string) bool { return o.run(name).outcome != nil })
	})
	posted := look(o.witness, func() int { return len(o.posted) })
	if err := i.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		o.t.Fatal(err)
	}
	repeats := look(o.witness, func() int { return o.repeats })
	o.await("the takeover", func() bool {
		return !untilTheyEnd && o.repeats > repeats || !slices.ContainsFunc(unfinished, func(name string) bool { return o.open[name] })
	})
	o.mu.Lock()
	// Include the runs posted during the freeze, because the frozen process may hold those too.
	for _, name := range append(unfinished, o.posted[posted:]...) {
		o.run(name).woken = map[*witnessedTask]bool{}
	}
	o.mu.Unlock()
	if err := i.cmd.Process.Signal(syscall.SIGCONT); err != nil {
		o.t.Fatal(err)
	}
	o.awaitOpenRuns()
}

// awaitOpenRuns waits for the runs that are open now.
func (o *ordeal) awaitOpenRuns() {
	open := o.openRuns()
	o.await("accepted runs to end", func() bool { return !slices.ContainsFunc(open, func(name string) bool { return o.open[name] }) })
}

// judge waits for all runs and their duplicates to end, and reports the violations that the test server has seen.
func (o *ordeal) judge() {
	o.endLoad()
	o.awaitOpenRuns()
	i := o.processes[0]
	i.awaitNoRunOfItsOwn(o.t)
	for _, name := range o.asked {
		o.event("answer "+name, []byte(i.outputOf(name)))
	}
	if dead, err := (&adminapi.Client{URL: "http://" + i.admin}).DeadLetters(o.ctx, adminapi.Choice{Limit: 3}, false); err != nil || len(dead) > 0 {
		o.t.Errorf("dead letters: %+v %v", dead, err)
	}
	// Check the history only if there is a single process, because several would need PostgreSQL to share a history.
	if o.report(); len(o.processes) == 1 && !o.t.Failed() {
		await.For(o.t, "history to tell the outcome of each run", o.compareHistory)
	}
}

func (o *ordeal) compareHistory() error {
	api, completed := &adminapi.Client{URL: "http://" + o.processes[0].admin}, 0
	for _, workflow := range []string{"quick", "order"} {
		for c, more := (adminapi.Choice{Namespace: "default", Flow: workflow, Limit: adminapi.MaxListed}), true; more; {
			page, err := api.Summaries(o.ctx, c, adminapi.RunFilter{})
			if err != nil {
				return err
			}
			for _, run := range page {
				if completed, c.After = completed+1, run.Cursor; run.Status != history.Completed {
					return fmt.Errorf("it has %+v", run)
				}
			}
			more = len(page) > 0
		}
	}
	if ended := look(o.witness, func() int { return o.ended }); completed != ended {
		return fmt.Errorf("it has %d runs, and %d have ended", completed, ended)
	}
	return nil
}

func (o *ordeal) report() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.t.Logf("%d runs, %d calls; %d were made again, %d of them by a woken process after its successor", o.ended, len(o.answered)-1, o.repeats, o.stale)
	if len(o.refusals) > 0 {
		o.t.Logf("links have refused answers with %v", o.refusals)
	}
	if len(o.faults) > 0 {
		o.t.Errorf("%d faults:\n%s", len(o.faults), strings.Join(o.faults[:min(len(o.faults), 20)], "\n"))
	}
}

// With SIDESTEP_LONG=1 the test does 1,000 kills and 100 freezes. SIDESTEP_KILL_FOR=10m limits its duration.
func TestNoFinishedCallIsMadeAgainAndNoRunSplits(t *testing.T) {
	t.Parallel()
	limit, _ := time.ParseDuration(os.Getenv("SIDESTEP_KILL_FOR"))
	for name, c := range map[string]struct {
		broker                    func(testing.TB) outside
		processes, kills, freezes int
	}{
		"embedded":      {func(testing.TB) outside { return outside{config: embeddedConfig} }, 1, scaled(4, 600), 0},
		"nats kills":    {startNATS, 2, scaled(0, 250), 0},
		"kafka kills":   {startKafka, 2, scaled(0, 150), 0},
		"nats freezes":  {startNATS, 2, 0, scaled(0, 50)},
		"kafka freezes": {startKafka, 2, 0, scaled(0, 50)},
	} {
		t.Run(name, func(t *testing.T) {
			if t.Parallel(); c.kills+c.freezes == 0 {
				t.Skip("with SIDESTEP_LONG=1: on a broker each takeover takes long")
			}
			o := newOrdeal(t, "calls", c.broker(t).config, c.processes)
			o.begin()
			n, began := 0, time.Now()
			for ; n < c.kills+c.freezes && !o.hasFaults() && (limit == 0 || time.Since(began) < limit); n++ {
				if n < c.kills {
					o.kill()
				} else {
					o.freeze(o.processes[n%2], o.random.IntN(2) == 0)
				}
				if long() && n%10 == 9 {
					t.Logf("%d times in %v", n+1, time.Since(began).Round(time.Second))
				}
			}
			t.Logf("%d of %d times", n, c.kills+c.freezes)
			o.judge()
		})
	}
}

func TestWithDurabilityStartAKillRepeatsFinishedCalls(t *testing.T) {
	t.Parallel()
	o := newOrdeal(t, "start", embeddedConfig, 1)
	o.begin()
	for range 20 {
		o.kill()
		if o.awaitOpenRuns(); look(o.witness, func() bool { return strings.Contains(fmt.Sprint(o.faults), "a finished call is made again") }) {
			return
		}
	}
	t.Error("the witness has seen no such call: it would miss them in the other tests too")
}

const lastWithoutCallLog = "53ad2099"

// Two releases share the runs, and each is stopped so that the other takes over. Kills begin only after the older one is gone.
func TestRunsGoOnBesideAndAfterAReleaseWithoutACallLog(t *testing.T) {
	t.Parallel()
	const variable = "SIDESTEP_WITHOUT_CALL_LOG"
	if !long() && os.Getenv(variable) == "" {
		t.Skip("SIDESTEP_LONG=1 builds the release for it")
	}
	o := newOrdeal(t, "", startNATS(t).config, 2)
	older, today := o.processes[0], o.processes[1]
	older.binary = releasedBinary(t, lastWithoutCallLog, variable)
	o.begin()
	for n, i := range []*installation{older, today, older, today, older} {
		o.awaitCalls(1000)
		i.terminate(t)
		if o.awaitCalls(500); n == 4 {
			older.binary = today.binary
		}
		i.start(t)
	}
	for range 5 {
		o.kill()
	}
	o.judge()
}

// strace records the process's syncs until it is killed. The next process gets only the data that would survive a power loss.
func TestAPowerCutRepeatsNoFinishedCall(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("strace"); err != nil || !long() {
		t.Skip("with SIDESTEP_LONG=1 and strace")
	}
	for n := range 20 {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			o := newOrdeal(t, "calls", embeddedConfig+"  nats: '{sync: always}'\n", 1)
			i, trace := o.processes[0], filepath.Join(t.TempDir(), "trace")
			// With strace -D the dispatcher remains our direct child, and kill returns once strace has closed the shared stderr.
			plain, script := i.binary, fmt.Sprintf("#!/bin/sh\nexec strace -D %s %s \"$@\"\n", strings.Join(powercut.Flags(trace), " "), i.binary)
			i.binary = trace + ".sh"
			if err := os.WriteFile(i.binary, []byte(script), 0o700); err != nil {
				t.Fatal(err)
			}
			o.begin()
			o.awaitCalls(1500)
			i.kill()
			disk := powercut.NewDisk(i.data, func(string) {}, func() {})
			if err := errors.Join(disk.Replay(trace), os.RemoveAll(i.data), disk.Cut(i.data, o.random, n%2 == 0)); err != nil {
				t.Fatal(err)
			}
			i.binary = plain
			i.start(t)
			o.judge()
		})
	}
}
