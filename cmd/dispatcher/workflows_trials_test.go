package main

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// randomTasks returns tasks that map a number to a number, independent of timing.
func randomTasks(random *rand.Rand, s *plainServer, depth int) string {
	var tasks []string
	for n := range 2 + random.IntN(2) {
		kinds := []string{
			"set: '. + 1'", s.post("a", ". * 3 % 1000"), s.post("b", ". + 7"), "wait: PT0.05S",
			"if: '. % 9 == 0', wait: PT1.1S", "if: '. % 23 == 0', raise: {error: {type: odd, status: 400, title: '${ \"odd\" }'}}",
			"metadata: {sidestep.dev/answers-within: 1h}, " + s.post("late", ". + 11"),
			"if: '. % 3 == 0', run: {workflow: {namespace: default, name: slow, version: 1.0.0}}",
			`do: [ping: {emit: {event: {with: {type: ping, subject: '${ "\($workflow.id) \(.)" }', data: '${ . + 5 }'}}}}, ` +
				`pong: {listen: {to: {one: {with: {type: ping}, correlate: {id: {from: .subject, expect: '${ .subject }'}}}}}, output: {as: '.[0]'}}]`,
		}
		if inner := func() string { return randomTasks(random, s, depth-1) }; depth > 0 {
			kinds = []string{
				"for: {in: [1, 2]}, do: " + inner(),
				"metadata: {sidestep.dev/parallel: 2}, for: {in: [1, 2, 3]}, output: {as: add}, do: " + inner(),
				"output: {as: add}, fork: {branches: [a: {do: " + inner() + "}, b: {do: " + inner() + "}]}",
				"try: " + inner() + ", catch: {retry: {delay: PT0.1S}, exceptWhen: '$error.type == \"odd\"'}",
			}
		}
		tasks = append(tasks, fmt.Sprintf("t%d: {%s}", n, kinds[random.IntN(len(kinds))]))
	}
	return "[" + strings.Join(tasks, ", ") + "]"
}

// workflowTrial runs random workflows on a dispatcher. Each workflow is also a step of a Sequence nested in another Sequence.
type workflowTrial struct {
	*installation
	t      *testing.T
	random *rand.Rand
	server *plainServer
	tasks  []string // each workflow's task list
	inputs int      // number of inputs per workflow
	store  string
	broker outside // zero for the embedded backend
	batch  string  // name of the current batch of runs

	answering sync.WaitGroup
}

func startWorkflowTrial(t *testing.T, broker outside) *workflowTrial {
	seed := seed(t)
	r := &workflowTrial{t: t, random: rand.New(rand.NewPCG(seed, 0)), inputs: scaled(2, 20), store: t.TempDir(), broker: broker}
	t.Cleanup(r.answering.Wait)
	r.server = startPlainServer(t, r.answerLate)
	for range scaled(4, 20) {
		r.tasks = append(r.tasks, randomTasks(r.random, r.server, 1))
	}
	t.Logf("SIDESTEP_SEED=%d:\n%s", seed, r.files(""))
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte(base64.RawURLEncoding.EncodeToString(bytes.Repeat([]byte("k"), 32))), 0o600); err != nil {
		t.Fatal(err)
	}
	r.installation = install(t, r.files(""), "")
	r.args = []string{"--key", key}
	r.start(t)
	return r
}

// answerLate responds with 202 to a call that has an answer link. It then posts the answer to the link, retrying until the status
// is below 500.
func (r *workflowTrial) answerLate(w http.ResponseWriter, req *http.Request, _ int) bool {
	_, token, late := strings.Cut(req.Header.Get("Sidestep-Answer-Link"), "/_answer/")
	if !late {
		return false
	}
	body, _ := io.ReadAll(req.Body)
	w.WriteHeader(http.StatusAccepted)
	r.answering.Go(func() {
		for sleep.For(r.t.Context(), rand.N(100*time.Millisecond)) {
			if status, _ := ask(http.MethodPost, "http://"+r.listen+"/_answer/"+token, body, "Content-Type", "application/json"); status != 0 && status < 500 {
				return
			}
		}
	})
	return true
}

// files returns the flows and the settings. inFront are tasks that come first in each workflow.
func (r *workflowTrial) files(inFront string) (yaml string) {
	const sequence = "---\n{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: %s}, spec: {steps: [ref: {apiVersion: %s, name: %s}],\n" +
		"  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {awaitFlows: true}}}}\n"
	yaml = newsBroker + workflowYAML("slow", "", "do: [a: {wait: PT1.1S}, b: {set: '. + 13'}]")
	for n, tasks := range r.tasks {
		name, mode := fmt.Sprint("w", n), []string{"Always", "Never"}[n%2]
		yaml += workflowYAML(name, inNews+", sidestep.dev/channel: {deduplicate: 1h, shortCircuit: "+mode+"}", "do: ["+inFront+tasks[1:])
		yaml += fmt.Sprintf(sequence, "inner-"+name, "messaging.sidestep.dev/v1alpha1, kind: SidestepChannel", name)
		yaml += fmt.Sprintf(sequence, "outer-"+name, "flows.knative.dev/v1, kind: Sequence", "inner-"+name)
	}
	return yaml + configYAML(r.broker.config+"  claim-check: 'store: file://"+r.store+"'\n")
}

func (r *workflowTrial) eachRun(f func(workflow, name, input string)) {
	for n := range len(r.tasks) * r.inputs {
		f(fmt.Sprint("w", n%len(r.tasks)), fmt.Sprint(r.batch, n), strconv.Itoa(n))
	}
}

// begin starts the runs, and lets them make some progress.
func (r *workflowTrial) begin() {
	r.eachRun(func(workflow, name, input string) { r.startRun(r.t, workflow, name, input) })
	time.Sleep(time.Duration(r.random.IntN(200)) * time.Millisecond)
}

// outputs calls disturb, which starts and disrupts a batch of runs, and returns the runs' results.
func (r *workflowTrial) outputs(batch string, disturb func(*workflowTrial)) (all []string) {
	r.batch = batch
	disturb(r)
	r.eachRun(func(_, name, _ string) { all = append(all, r.outputOf(name)) })
	return all
}

func (r *workflowTrial) api() *adminapi.Client { return &adminapi.Client{URL: "http://" + r.admin} }

func (r *workflowTrial) must(_ any, err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

type workflowDisturbance struct {
	name     string
	external bool // needs an external broker; such entries must come last
	disturb  func(*workflowTrial)
}

var workflowDisturbances = []workflowDisturbance{
	{"killed", false, func(r *workflowTrial) {
		r.begin()
		r.kill()
		r.start(r.t)
	}},
	{"stopped-while-servers-are-away", false, func(r *workflowTrial) {
		r.begin()
		r.terminate(r.t)
		r.server.close()
		r.start(r.t)
		r.terminate(r.t)
		r.server.open(r.t)
		r.start(r.t)
	}},
	{"edited", false, func(r *workflowTrial) { // prepend tasks, which would derail a run that wrongly took the new definition
		r.begin()
		r.terminate(r.t)
		r.configure(r.t, r.files("up: {set: '. + 1'}, down: {set: '. - 1'}, "))
		r.start(r.t)
	}},
	{"paused", false, func(r *workflowTrial) {
		r.begin()
		r.must(r.api().Pause(r.t.Context(), adminapi.Choice{All: true}))
		r.must(r.api().Resume(r.t.Context(), adminapi.Choice{All: true}))
	}},
	{"posted-twice", false, func(r *workflowTrial) {
		r.begin()
		r.terminate(r.t)
		r.start(r.t)
		r.begin()
	}},
	{"nested", false, func(r *workflowTrial) {
		r.eachRun(func(workflow, name, input string) {
			status, text := ask(http.MethodPost, "http://"+r.listen+"/default/outer-"+workflow+"-kn-sequence-0", []byte(input), "Sidestep-Token", tokenOf(name),
				"Ce-Specversion", "1.0", "Ce-Id", name, "Ce-Source", "/", "Ce-Type", "t", "Content-Type", "application/json")
			if status != http.StatusAccepted && status != http.StatusOK && status != http.StatusBadGateway {
				r.t.Fatalf("the run %s is not accepted: %d %s", name, status, text)
			}
		})
		r.terminate(r.t)
		r.start(r.t)
	}},
	{"shared", true, func(r *workflowTrial) {
		other := install(r.t, r.files(""), "")
		other.args = r.args
		other.start(r.t)
		r.begin()
		other.terminate(r.t)
	}},
	{"broker-killed", true, func(r *workflowTrial) {
		r.begin()
		r.broker.kill()
		r.broker.restart(r.t)
	}},
	{"moved", true, func(r *workflowTrial) {
		await.For(r.t, "the broker to be back", func() bool {
			status, _ := ask(http.MethodPost, "http://"+r.listen+"/default/w0", []byte("1"))
			return status == http.StatusAccepted
		})
		r.begin()
		r.broker.config = embeddedConfig
		r.configure(r.t, r.files(""))
		await.For(r.t, "the logs to have moved", func() bool { return r.home(r.t, "embedded") })
	}},
}

func TestRandomWorkflowsEndAsTheyDoUndisturbed(t *testing.T) {
	t.Parallel()
	embedded := func(testing.TB) outside { return outside{} }
	for name, start := range map[string]func(testing.TB) outside{"embedded": embedded, "nats": startNATS, "kafka": startKafka} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startWorkflowTrial(t, start(t))
			want := r.outputs("calm", (*workflowTrial).begin)
			// Restarts take seconds on an external broker. So a short test runs only the disturbances that need such a broker,
			// and one random other.
			chosen := r.random.IntN(slices.IndexFunc(workflowDisturbances, func(d workflowDisturbance) bool { return d.external }))
			for n, d := range workflowDisturbances {
				if external := r.broker.kill != nil; d.external && !external || external && !d.external && n != chosen && !long() {
					continue
				}
				if name == "kafka" && (d.name == "broker-killed" || d.name == "moved") && !long() {
					continue // too slow for a short test: Kafka's consumer group takes a minute to re-form
				}
				if got := r.outputs(d.name, d.disturb); !slices.Equal(got, want) {
					t.Fatalf("%s: got %q\nwant %q", d.name, got, want)
				}
			}
			r.awaitNoRunOfItsOwn(t)
		})
	}
}
