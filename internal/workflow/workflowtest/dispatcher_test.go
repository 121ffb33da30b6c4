package workflowtest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/internal/standalone"
	"github.com/sidestep-dev/sidestep/internal/workflow/testfile"
)

// drawing is a random workflow with one test case. Its result does not depend on timing: timeouts only end waits that would last
// a day, every race has a certain winner, and no fork branch can abort another.
type drawing struct {
	*rand.Rand
	name, server string
	file         strings.Builder
	names        int

	mu sync.Mutex // guards Expect, which records what the real dispatcher does
	testfile.Case
}

func pick[T any](d *drawing, among ...T) T { return among[d.IntN(len(among))] }

// position is the location in the workflow for which a random task is generated.
type position struct {
	path    string
	depth   int
	repeats bool
	targets *[]string
}

func (p position) in(name string) position {
	p.path, p.depth = p.path+name+"/", p.depth+1
	return p
}

func (d *drawing) workflow(name string, at position) {
	at.targets = new([]string)
	tasks := d.tasks(at)
	fmt.Fprintf(&d.file, "---\ndocument: {dsl: 1.0.3, namespace: t, name: %s, version: 1.0.0, metadata: {sidestep.dev/broker: news, %s\n"+
		"  sidestep.dev/channel: {history: {data: true}, delivery: {retry: 20, backoffDelay: PT0S}}, sidestep.dev/targets: {%s}}}\ndo: %s\n",
		name, pick(d, "", "sidestep.dev/retry: {retry: 2},"), strings.Join(*at.targets, ", "), tasks)
}

func (d *drawing) tasks(at position) string {
	var tasks []string
	for range 1 + d.IntN(3) {
		d.names++
		name := "t" + strconv.Itoa(d.names)
		tasks = append(tasks, fmt.Sprintf("\n %s%s: {%s}", strings.Repeat("  ", at.depth), name, d.task(name, at.in(name))))
	}
	return "[" + strings.Join(tasks, ",") + "]"
}

func (d *drawing) task(name string, at position) string {
	const noted = `do: [note: {set: '{got: ., error: ($error | {type, status, title, instance}), context: $context}'}]`
	kinds, again := 16, at
	if again.repeats = true; at.depth > 3 {
		kinds = 8
	}
	switch d.IntN(kinds) {
	case 0:
		return pick(d, `wait: PT0.01S`, `set: '[.]'`, `wait: P1D, timeout: {after: PT0.01S}`, `raise: {error: {type: 'urn:no', status: 409}}`,
			`emit: {event: {with: {type: told, data: '${ . }'}}}, output: {as: .data}`)
	case 1, 2:
		if at.repeats {
			return "set: '[.]'"
		}
		d.Events = append(d.Events, testfile.Event{Type: d.name + name, Data: testfile.JSON(map[string]any{"id": 1, "n": d.IntN(100)})})
		return fmt.Sprintf(`listen: {to: {one: {with: {type: %s}, correlate: {id: {from: .data.id, expect: 1}}}}}`, d.name+name)
	case 8, 9, 10:
		return fmt.Sprintf("try: %s, catch: {%s %s}", d.tasks(at), pick(d, "", "", "errors: {with: {status: 503}},", "when: $error.status < 500,"), noted)
	case 11:
		return fmt.Sprintf("try: %s, catch: {retry: {limit: {attempt: {count: 1}}}, %s}", d.tasks(again), pick(d, "", noted))
	case 12:
		return "for: {in: '[1, 2]'}, do: " + d.tasks(again)
	case 13:
		return fmt.Sprintf("fork: {branches: [a: {try: %s, catch: {%s}}, b: {try: %s, catch: {%[2]s}}]}", d.tasks(at.in("a")), noted, d.tasks(at.in("b")))
	case 14:
		return fmt.Sprintf("fork: {compete: true, branches: [a: {wait: P1D}, b: {try: %s, catch: {%s}}]}", d.tasks(at.in("b")), noted)
	case 15:
		d.workflow(d.name+name, at)
		return fmt.Sprintf("run: {workflow: {namespace: t, name: %s, version: 1.0.0}}", d.name+name)
	}
	return d.call(name, at)
}

func (d *drawing) call(name string, at position) string {
	task, late := strings.TrimSuffix(at.path, "/"), d.IntN(4) == 0
	var answers testfile.Answers
	for i := range 14 { // enough answers for five failures and up to eight executions of the task
		a := testfile.Answer{Body: pick(d, testfile.JSON(map[string]int{"n": d.IntN(100)}), testfile.JSON("text"), nil)}
		switch kind := d.IntN(10); {
		case i < 5 && kind == 0:
			a = testfile.Answer{NoAnswer: testfile.Closed}
		case i < 5 && kind < 4:
			a.Status = pick(d, 302, 400, 404, 408, 429, 500, 502, 503, 503)
		case late && kind < 9:
			a = testfile.Answer{Later: new(pick(d, testfile.Later{Choice: new("yes")}, testfile.Later{Body: []byte("[1]")}, testfile.Later{Failed: new("no")}))}
		}
		answers.List = append(answers.List, a)
	}
	d.Calls[task], d.Expect.Calls[task] = answers, testfile.Calls{Requests: []testfile.Request{}}
	metadata := pick(d, "", "", "sidestep.dev/retry: {retry: 0},", "sidestep.dev/retry: {retry: 3},", "sidestep.dev/repeatable: 'false',")
	if strings.Contains(metadata, "repeatable") && at.depth > 2 {
		metadata = ""
	}
	// Send a 409 only where it must be retried. A newly started dispatcher retries any 409, so elsewhere results would vary.
	if strings.Contains(metadata, "retry: 3") && d.IntN(2) == 0 {
		answers.List[0], answers.List[1] = pick(d, testfile.Answer{Status: 502}, testfile.Answer{NoAnswer: testfile.Closed}), testfile.Answer{Status: 409}
	}
	if late {
		metadata += " sidestep.dev/answers-within: 1d"
	}
	url, export := d.server+"/"+d.name+"/"+task, ""
	if at.depth == 1 {
		export = ", export: {as: '{last: .}'}"
	}
	if d.IntN(4) == 0 {
		*at.targets = append(*at.targets, fmt.Sprintf("%s: {uri: '%s'}", name, url))
		return fmt.Sprintf("metadata: {%s}, call: event, with: {target: %s, event: {type: asked, data: '${ [.] }'}}", metadata, name)
	}
	return fmt.Sprintf("metadata: {%s}, call: http, with: {method: post, endpoint: '%s', body: '${ [.] }'}%s", metadata, url, export)
}

func post(ctx context.Context, url string, body []byte, header ...string) (status int, answer []byte) {
	r := must(http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body)))
	r.Header.Set("Content-Type", "application/json")
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0, []byte(err.Error())
	}
	defer response.Body.Close()
	answer, _ = io.ReadAll(response.Body)
	return response.StatusCode, answer
}

// ServeHTTP serves the case's mock answers.
func (d *drawing) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	task, body := r.PathValue("task"), must(io.ReadAll(r.Body))
	d.mu.Lock()
	before := d.Expect.Calls[task].Requests
	d.Expect.Calls[task] = testfile.Calls{Requests: append(before, testfile.Request{Body: body})}
	d.mu.Unlock()
	a := d.Calls[task].List[len(before)]
	if a.NoAnswer != "" {
		panic(http.ErrAbortHandler)
	}
	o := response(a)
	if r.Header.Get("ce-id") != "" && o.Data != nil {
		o.Header = merged(o.Header, map[string]string{"ce-specversion": "1.0", "ce-id": "1", "ce-source": "/test", "ce-type": "test"})
	}
	for name, value := range merged(o.Header, map[string]string{"content-length": strconv.Itoa(len(o.Data))}) {
		w.Header().Set(name, value)
	}
	w.WriteHeader(o.Status)
	w.Write(o.Data)
	http.NewResponseController(w).Flush()
	switch ctx, link := context.Background(), cmp.Or(r.Header.Get("Sidestep-Answer-Link"), r.Header.Get("ce-answerlink")); {
	case a.Later == nil:
	case a.Later.Choice != nil:
		post(ctx, link+"?answer="+*a.Later.Choice, nil)
	case a.Later.Failed != nil:
		post(ctx, link+"?failed", []byte(*a.Later.Failed), "Content-Type", "text/plain")
	default:
		post(ctx, link, a.Later.Body)
	}
}

// runAt runs the case on a real dispatcher, and stores the result as the case's expectation.
func (d *drawing) runAt(ctx context.Context, urls map[string]string) error {
	for _, e := range d.Events {
		status, answer := post(ctx, urls["news"], e.Data, "ce-specversion", "1.0", "ce-id", e.Type, "ce-source", "/test", "ce-type", e.Type)
		if status != http.StatusAccepted {
			return fmt.Errorf("%s: the Broker answers %d %s", d.name, status, answer)
		}
	}
	status, answer := post(ctx, urls[d.name], d.Input, "Prefer", "wait=180", "Idempotency-Key", d.name)
	d.mu.Lock()
	defer d.mu.Unlock()
	var failure struct{ Error *testfile.Error }
	switch {
	case status == http.StatusOK:
		d.Expect.Output = answer
	case status == http.StatusBadGateway && json.Unmarshal(answer, &failure) == nil && failure.Error != nil:
		if d.Expect.Error = failure.Error; failure.Error.Title == "No answer" || failure.Error.Title == "Timed out" {
			failure.Error.Detail = "" // do not compare the detail, which may contain a network error or a timestamp
		}
	default:
		return fmt.Errorf("%s answers %d %s:\n%s", d.name, status, answer, &d.file)
	}
	return nil
}

// The test also runs "sidestep capture" on each real run, and checks that the captured case passes. SIDESTEP_SEED sets the first
// random seed, and SIDESTEP_SEEDS how many seeds to try.
func TestRandomCasesGiveWhatARealDispatcherGives(t *testing.T) {
	if testing.Short() {
		t.Skip("makes the logs of some dozen workflows")
	}
	t.Parallel()
	first, count := must(strconv.Atoi(cmp.Or(os.Getenv("SIDESTEP_SEED"), "1"))), must(strconv.Atoi(cmp.Or(os.Getenv("SIDESTEP_SEEDS"), "20")))
	mux, flows, objects := http.NewServeMux(), t.TempDir(), 1
	server := httptest.NewServer(mux)
	server.Config.SetKeepAlivesEnabled(false) // avoid extra requests: the client retries at once if a reused connection closes
	t.Cleanup(server.Close)
	save(t, flows, "news.yaml", "{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {name: news, namespace: t}}")
	var all []*drawing
	for seed := first; seed < first+count; seed++ {
		d := &drawing{Rand: rand.New(rand.NewPCG(uint64(seed), 0)), name: "seed" + strconv.Itoa(seed), server: server.URL}
		d.Name, d.Input, d.Calls, d.Expect.Calls = d.name, testfile.JSON(seed), map[string]testfile.Answers{}, map[string]testfile.Calls{}
		d.workflow(d.name, position{})
		save(t, flows, d.name+".yaml", d.file.String())
		mux.Handle("/"+d.name+"/{task...}", d)
		all, objects = append(all, d), objects+strings.Count(d.file.String(), "---")
	}
	live := startDispatcher(t, standalone.Config{Paths: []string{flows}}, objects)
	var runs errgroup.Group
	runs.SetLimit(4)
	for _, d := range all {
		runs.Go(func() error { return d.runAt(t.Context(), live.urls) })
	}
	if err := runs.Wait(); err != nil {
		t.Fatal(err)
	}
	calls, faults := 0, 0
	for _, d := range all {
		dir := t.TempDir()
		save(t, dir, "a.test.yaml", string(testfile.JSON(testfile.File{Workflow: flows + "/" + d.name + ".yaml", Name: d.name, Cases: []testfile.Case{d.Case}})))
		live.awaitStatus(d.name, d.name, "completed,faulted,dead")
		captured := live.capture(d.name, flows+"/"+d.name+".yaml", dir)
		if out := mustPass(t, dir); !strings.Contains(out, "2 passed") {
			t.Log(&d.file, captured)
		}
		for _, c := range d.Expect.Calls {
			calls += len(c.Requests)
		}
		if d.Expect.Error != nil {
			faults++
		}
	}
	t.Logf("%d cases with %d calls; %d end with an error", count, calls, faults)
}
