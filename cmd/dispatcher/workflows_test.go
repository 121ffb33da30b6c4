package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// plainServer echoes each request's body, as an event if the request was one. It records the Idempotency-Keys for each path.
type plainServer struct {
	*endpoint
	mu   sync.Mutex
	keys map[string][]string
}

// startPlainServer starts a plainServer. The callback, if set, may handle a request first; nth counts the requests per path from 1.
func startPlainServer(t *testing.T, special func(w http.ResponseWriter, r *http.Request, nth int) (answered bool)) *plainServer {
	s := &plainServer{keys: map[string][]string{}}
	s.endpoint = startEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		s.mu.Lock()
		s.keys[r.URL.Path] = append(s.keys[r.URL.Path], r.Header.Get("Idempotency-Key"))
		nth := len(s.keys[r.URL.Path])
		s.mu.Unlock()
		if r.Body = io.NopCloser(bytes.NewReader(body)); special != nil && special(w, r, nth) {
			return
		}
		for _, name := range []string{"Ce-Specversion", "Ce-Id", "Ce-Source", "Ce-Type", "Content-Type"} {
			w.Header()[name] = r.Header[name]
		}
		_, _ = w.Write(body)
	}))
	return s
}

func (s *plainServer) keysOf(path string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.keys[path])
}

// post returns the fields of a task that posts the result of an expression to a path.
func (s *plainServer) post(path, body string) string {
	return `call: http, with: {method: post, endpoint: "` + s.url() + path + `", body: '${ ` + body + ` }'}`
}

func workflowYAML(name, metadata, rest string) string {
	return "---\ndocument: {dsl: 1.0.3, namespace: default, name: " + name + ", version: 1.0.0, metadata: {" + metadata + "}}\n" + rest + "\n"
}

// workflowTarget returns workflow metadata that declares a call target "t", which points to the named workflow.
func workflowTarget(name string) string {
	return "sidestep.dev/targets: {t: {ref: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, name: " + name + "}}}"
}

func tokenOf(name string) string { return name + strings.Repeat("-", 22) }

func (i *installation) startRun(t *testing.T, workflow, name, input string) {
	t.Helper()
	status, text := ask(http.MethodPost, "http://"+i.listen+"/default/"+workflow, []byte(input), "Sidestep-Token", tokenOf(name), "Idempotency-Key", name)
	if status != http.StatusAccepted && status != http.StatusOK && status != http.StatusBadGateway {
		t.Fatalf("the run %s is not accepted: %d %s", name, status, text)
	}
}

// outputOf waits for the end of a run, and returns its output, or the status and title of its error.
func (i *installation) outputOf(name string) string {
	status, text := ask(http.MethodGet, "http://"+i.listen+"/answers/default/"+tokenOf(name), nil, "Prefer", "wait=100")
	var problem struct {
		Error struct{ Title, Detail string }
	}
	if status == http.StatusBadGateway && json.Unmarshal([]byte(text), &problem) == nil {
		return strings.TrimSuffix("502 "+problem.Error.Title+": "+problem.Error.Detail, ": ")
	}
	return text
}

func TestARunOutlivesKillsWithItsKeysAndItsDefinition(t *testing.T) {
	t.Parallel()
	s := startPlainServer(t, func(_ http.ResponseWriter, r *http.Request, nth int) bool {
		if (r.URL.Path == "/ship" || r.URL.Path == "/bill") && nth == 1 {
			<-r.Context().Done()
		}
		return false
	})
	definition := func(last string) string {
		return workflowYAML("order", "", `do:
- charge: {metadata: {sidestep.dev/repeatable: "false"}, `+s.post("charge", ".")+`}
- ship: {`+s.post("ship", ".")+`}
- rest: {wait: PT1.5S}
- bill: {`+s.post("bill", ".")+`}
- last: {set: '{n, by: "`+last+`"}'}`)
	}
	i := install(t, definition("old"), "")
	i.start(t)
	i.startRun(t, "order", "a", `{"n":18446744073709551615}`)
	for _, path := range []string{"/ship", "/bill"} {
		await.For(t, "the call of "+path, func() bool { return len(s.keysOf(path)) > 0 })
		i.kill()
		// Change the definition only after the second kill. After the first kill, the run may start over and would use the new
		// definition.
		if path == "/bill" {
			i.configure(t, definition("new"))
		}
		i.start(t)
	}
	if got, want := i.outputOf("a"), `{"by":"old","n":18446744073709551615}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	// Count distinct idempotency keys instead of calls, because a kill may lose an ack and so repeat a call.
	var all []string
	for _, path := range []string{"/charge", "/ship", "/bill"} {
		keys := slices.Compact(s.keysOf(path))
		if all = append(all, keys...); len(keys) != 1 || slices.Index(all, keys[0]) != len(all)-1 {
			t.Errorf("%s has got the keys %q, want one of its own", path, keys)
		}
	}
	if len(s.keysOf("/ship")) < 2 || len(s.keysOf("/bill")) < 2 {
		t.Errorf("the calls that were cut off are not repeated: %v", s.keys)
	}
	if i.startRun(t, "order", "b", `{"n":1}`); i.outputOf("b") != `{"by":"new","n":1}` {
		t.Errorf("a new run gives %s", i.outputOf("b"))
	}
}

func TestAFaultedRunIsRedrivenFromItsFailingTask(t *testing.T) {
	t.Parallel()
	s := startPlainServer(t, func(w http.ResponseWriter, r *http.Request, nth int) bool {
		if r.URL.Path == "/busy" && (nth == 3 || nth == 4) { // fail once on a reused connection, and once on a new one
			panic(http.ErrAbortHandler)
		}
		status := map[string]int{"/busy 1": 503, "/busy 2": 429, "/broken 1": 500}[fmt.Sprint(r.URL.Path, " ", nth)]
		if status != 0 {
			http.Error(w, "not now", status)
		}
		return status != 0
	})
	i := install(t, workflowYAML("order", "", `do:
- refuse: {if: '. < 0', raise: {error: {type: negative, status: 400, title: Negative}}}
- busy: {`+s.post("busy", ". + 1")+`}
- broken: {`+s.post("broken", ". + 1")+`}`), "")
	i.start(t)
	for _, c := range [][3]string{{"a", "-1", "502 Negative"}, {"b", "1", "502 Answered 500: not now"}} {
		if i.startRun(t, "order", c[0], c[1]); i.outputOf(c[0]) != c[2] {
			t.Errorf("got %s, want %s", i.outputOf(c[0]), c[2])
		}
	}
	api := adminapi.Client{URL: "http://" + i.admin}
	var dead []adminapi.DeadLetter
	await.For(t, "the dead letter", func() bool {
		dead, _ = api.DeadLetters(t.Context(), adminapi.Choice{All: true}, false)
		return len(dead) > 0
	})
	if len(dead) != 1 || dead[0].ID != "b" {
		t.Errorf("got the dead letters %+v, want only b", dead)
	}
	if _, err := api.Redrive(t.Context(), adminapi.Choice{All: true}, adminapi.Unlimited, nil); err != nil {
		t.Fatal(err)
	}
	await.For(t, "the output after the redrive", func() bool { return i.outputOf("b") == "3" })
	if busy := s.keysOf("/busy"); len(busy) != 5 || len(slices.Compact(busy)) != 1 {
		t.Errorf("the task before the failing one has got the keys %q, want one for its five requests", busy)
	}
}

func TestWorkflowsReachServersStepsFlowsAndBrokers(t *testing.T) {
	t.Parallel()
	stranger := startPlainServer(t, nil)
	s := startPlainServer(t, func(w http.ResponseWriter, r *http.Request, _ int) bool {
		switch r.URL.Path {
		case "/api.json":
			_, _ = io.WriteString(w, `{"openapi":"3.0.0","paths":{"/pets":{"post":{"operationId":"add","requestBody":{"content":{"application/json":{}}}}}}}`)
		case "/huge":
			_, _ = io.WriteString(w, strings.Repeat("x", 5<<20))
		case "/never":
			<-r.Context().Done()
		default:
			return false
		}
		return true
	})
	const inBroker = "sidestep.dev/broker: news"
	sequence := "{ref: {apiVersion: flows.knative.dev/v1, kind: Sequence, name: inner}}"
	large := `"` + strings.Repeat("x", 1<<20) + `"`
	cases := []struct{ name, metadata, tasks, input, want string }{
		{"step", "sidestep.dev/targets: {t: {uri: '" + s.url() + "step'}}", "a: {call: event, with: {target: t, event: {type: t}}}", "1", "1"},
		{"flow", "sidestep.dev/targets: {t: " + sequence + "}", "a: {call: event, with: {target: t, event: {type: t, data: [2]}}}", "", "[2]"},
		{"caller", workflowTarget("raises"), "a: {try: [b: {call: event, with: {target: t, event: {type: t}}}], catch: {errors: {with: {type: mine}}, do: [c: {set: $error.status}]}}", "", "409"},
		{"raises", "", "a: {raise: {error: {type: mine, status: 409, title: Mine}}}", "\ufeff{}", "502 Mine"},
		{"curious", workflowTarget("silent"), "a: {call: event, with: {target: t, event: {type: t}}}", "", "502 Not configured: the flow default/silent gives no answer"},
		{"openapi", "", "a: {for: {in: [1, 2]}, do: [b: {call: openapi, with: {document: {endpoint: '" + s.url() + "api.json'}, operationId: add, parameters: {n: '${ $item }'}}}]}", "", `{"n":2}`},
		{"emits", inBroker, "a: {for: {in: [1, 2, 3]}, do: [b: {emit: {event: {with: {type: news, data: '${ $item }'}}}, output: {as: .data}}]}", "", "3"},
		{"many", "", "a: {metadata: {sidestep.dev/parallel: 16}, for: {in: '[range(200)]'}, do: [b: {" + s.post("many", "$item") + "}], output: {as: '. == [range(200)]'}}", "", "true"},
		{"race", "", "a: {fork: {compete: true, branches: [b: {" + s.post("never", "1") + "}, c: {" + s.post("quick", "2") + "}]}}", "", "2"},
		{"timeout", "", "a: {try: [b: {timeout: {after: PT0.1S}, " + s.post("never", "1") + "}], catch: {do: [c: {set: $error.status}]}}", "", "408"},
		{"large", "", "a: {" + s.post("large", ".") + "}, b: {wait: PT1.1S}, c: {set: length}", large, strconv.Itoa(1 << 20)},
		{"huge", "", "a: {" + s.post("huge", "1") + "}", "", "502 Limit exceeded: the answer is larger than 4 MiB; " +
			"to pass it on unread, give the task metadata: {sidestep.dev/keep: reference}"},
		{"allowed", "sidestep.dev/allow-hosts: ['" + s.address + "']", "a: {call: http, with: {method: put, endpoint: '${ . }', body: 5}}", `"` + s.url() + `"`, "5"},
		{"forbidden", "", "a: {call: http, with: {method: get, endpoint: '${ . }'}}", `"` + stranger.url() + `"`, "502 Not configured: the host " + stranger.address + " is not allowed: add it to sidestep.dev/allow-hosts in document.metadata"},
	}
	yaml := `{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {name: news}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: config-sidestep}, data: {nats: "sync: always"}} # runs begin ahead of their records
---
{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: inner}, spec: {steps: [uri: "` + s.url() + `inner"]}}
` + workflowYAML("listens", inBroker, "schedule: {on: {one: {with: {type: news}}}}\ndo: [a: {set: '.[0] | {data}'}, b: {"+s.post("heard/{data}", ".")+"}]") +
		workflowYAML("circle", inBroker, "schedule: {on: {one: {with: {type: round}}}}\ndo: [a: {emit: {event: {with: {type: round}}}}]") +
		workflowYAML("silent", "sidestep.dev/channel: {answers: false}", "do: [a: {set: '1'}]") +
		workflowYAML("ticks", "", "schedule: {every: PT0.5S}\ndo: [a: {"+s.post("tick", ".time")+"}]")
	for _, c := range cases {
		yaml += workflowYAML(c.name, c.metadata, "do: ["+c.tasks+"]")
	}
	i := install(t, yaml, "")
	i.start(t)
	i.startRun(t, "circle", "circle", "")
	for _, c := range cases {
		i.startRun(t, c.name, c.name, c.input)
	}
	for _, c := range cases {
		if got := i.outputOf(c.name); got != c.want {
			t.Errorf("%s: got %.200s, want %s", c.name, got, c.want)
		}
	}
	for _, path := range []string{"/heard/1", "/heard/2", "/heard/3", "/tick"} {
		await.For(t, "the call of "+path, func() bool { return len(s.keysOf(path)) > 0 })
	}
	await.For(t, "the end of the circle", func() bool {
		dead, _ := (&adminapi.Client{URL: "http://" + i.admin}).DeadLetters(t.Context(), adminapi.Choice{All: true}, false)
		return strings.Contains(fmt.Sprintf("%+v", dead), "is there a circle?")
	})
	if fetched, called := len(s.keysOf("/api.json")), len(stranger.keysOf("/")); fetched != 1 || called != 0 {
		t.Errorf("the document was fetched %d times, and the forbidden host called %d times", fetched, called)
	}
	for want, headers := range map[int][]string{
		http.StatusUnsupportedMediaType: {"Origin", "http://page.example", "Content-Type", "text/plain"},
		http.StatusBadRequest:           {"Ce-Specversion", "1.0", "Ce-Id", "1", "Ce-Source", "/", "Ce-Type", "dev.sidestep.run"},
	} {
		if status, text := ask(http.MethodPost, "http://"+i.listen+"/default/step", []byte("{}"), headers...); status != want {
			t.Errorf("%q: got %d %s, want %d", headers, status, text, want)
		}
	}
}

func TestAFlowThatAWorkflowWaitsForRunsOnceThroughStopsAndRedrives(t *testing.T) {
	t.Parallel()
	var mended atomic.Bool
	s := startPlainServer(t, func(w http.ResponseWriter, r *http.Request, _ int) bool {
		if r.URL.Path == "/ship" && !mended.Load() {
			w.WriteHeader(http.StatusInternalServerError)
		}
		return false
	})
	i := install(t, workflowYAML("outer", workflowTarget("inner"), "do: [a: {call: event, with: {target: t, event: {type: t}}}]")+
		workflowYAML("inner", "", "do: [a: {"+s.post("charge", ".")+"}, b: {wait: PT2S}, c: {"+s.post("ship", ". + 1")+"}]"), "")
	i.start(t)
	i.startRun(t, "outer", "a", "1")
	await.For(t, "the charge", func() bool { return len(s.keysOf("/charge")) > 0 })
	i.terminate(t)
	i.start(t)
	if got := i.outputOf("a"); got != "502 Answered 500: 2" {
		t.Fatalf("got %s, want the error of the inner workflow", got)
	}
	mended.Store(true)
	await.For(t, "the output after redrives", func() bool {
		_, err := (&adminapi.Client{URL: "http://" + i.admin}).Redrive(t.Context(), adminapi.Choice{All: true}, adminapi.Unlimited, nil)
		return err == nil && i.outputOf("a") == "2"
	})
	if i.terminate(t); len(s.keysOf("/charge")) != 1 || len(s.keysOf("/ship")) != 2 {
		t.Errorf("got the calls %v, want one charge, and two attempts to ship", s.keys)
	}
}

func TestAStopDuringAShortWaitRepeatsNoCall(t *testing.T) {
	t.Parallel()
	s := startPlainServer(t, nil)
	i := install(t, workflowYAML("order", "", "do: [a: {"+s.post("charge", ".")+"}, b: {wait: PT0.9S}]"), "")
	i.start(t)
	i.startRun(t, "order", "a", "1")
	await.For(t, "the run to sleep", func() bool {
		seen, _ := (&adminapi.Client{URL: "http://" + i.admin}).Events(t.Context(), adminapi.Choice{ID: "a"})
		return len(seen.Events) > 0 && slices.ContainsFunc(seen.Events[0].Hops, func(h adminapi.Hop) bool { return h.Ending != "" })
	})
	i.terminate(t)
	i.start(t)
	got := i.outputOf("a")
	if i.terminate(t); got != "1" || len(s.keysOf("/charge")) != 1 {
		t.Errorf("got %s after the calls %v, want 1 after one", got, s.keys)
	}
}
