package workflow

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

const header = "document: {dsl: 1.0.3, namespace: shop, name: test, version: 1.0.0}\n"

var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func mustParse(t *testing.T, text string) *Program {
	t.Helper()
	p, err := Parse([]byte(text))
	if err != nil {
		t.Fatalf("%v\nin:\n%s", err, text)
	}
	return p
}

// world runs workflows in virtual time. By default, the URL path determines how its fake servers respond. /status/N returns
// status N, /slow takes a minute, and /flaky returns 503 twice. Any other path echoes the request body.
type world struct {
	now      time.Time
	saves    bool // the run is saved and restored before each Advance
	perform  func(*Effect) Outcome
	advanced func(*Run, Step)
	calls    []string // one entry per call: the time in seconds, then the URL path
	keys     []string
	tasks    []string
}

func (w *world) start(p *Program, input string) (Step, *Run) {
	w.now = epoch
	r, err := p.Start("run", Message{ContentType: "application/json", Data: []byte(input)})
	if fault := (*Error)(nil); errors.As(err, &fault) {
		return Step{Fault: fault}, nil
	}
	return w.finish(r)
}

func (w *world) finish(r *Run) (Step, *Run) {
	ends := map[string]time.Time{} // completion times of the effects in flight
	compiled, err := Compile(r.program.Text)
	if err != nil {
		panic(err)
	}
	for {
		if w.saves {
			if r, err = Restore(r.Save(), func(string) (*Program, error) { return compiled, nil }); err != nil {
				panic(err)
			}
		}
		r.Began = func(task string) { w.tasks = append(w.tasks, nameOf(task)) }
		step := r.Advance(func() time.Time { return w.now })
		if w.advanced != nil {
			w.advanced(r, step)
		}
		if step.Output != nil || step.Fault != nil {
			return step, r
		}
		var first *Effect
		for _, e := range step.Effects {
			if _, begun := ends[e.Key]; !begun {
				ends[e.Key] = w.begin(e)
			}
			if first == nil || ends[e.Key].Before(ends[first.Key]) {
				first = e
			}
		}
		if first == nil || !step.Wake.IsZero() && step.Wake.Before(ends[first.Key]) {
			w.now = step.Wake
			continue
		}
		w.now = ends[first.Key]
		r.Deliver(first, w.answer(first))
	}
}

func nameOf(task string) string { return task[strings.LastIndexByte(task, '/')+1:] }

func (w *world) begin(e *Effect) (end time.Time) {
	path := "event"
	if e.Request != nil {
		path = e.Request.URL.RequestURI()
	}
	w.calls, w.keys = append(w.calls, fmt.Sprint(w.now.Sub(epoch).Seconds(), " ", path)), append(w.keys, e.Key)
	if path == "/slow" {
		return w.now.Add(time.Minute)
	}
	return w.now
}

func (w *world) answer(e *Effect) Outcome {
	if w.perform != nil {
		return w.perform(e)
	}
	if e.Request == nil {
		return Outcome{}
	}
	o := Outcome{Status: 200, Request: e.Request, Message: Message{ContentType: "application/json", Data: e.Request.Body}}
	if status, is := strings.CutPrefix(e.Request.URL.Path, "/status/"); is {
		o.Status, _ = strconv.Atoi(status)
	}
	if e.Request.URL.Path == "/flaky" && len(w.calls) <= 2 {
		o.Status = 503
	}
	return o
}

func describe(s Step) string {
	if s.Fault != nil {
		return fmt.Sprint(s.Fault.Status, " ", s.Fault)
	}
	return string(s.Output)
}

// post returns the YAML fields of a task that POSTs to the given path. The body is given as a jq expression.
func post(path, body string) string {
	return `call: http, with: {method: post, endpoint: "http://a` + path + `", body: '${ ` + body + ` }'}`
}

func TestTasks(t *testing.T) {
	t.Parallel()
	const retry3 = "delay: PT1S, backoff: {exponential: {}}, limit: {attempt: {count: 3}}"
	for _, c := range []struct{ name, text, input, want, calls string }{
		{"numbers of 64 bits pass", "do: [a: {" + post("/", ".") + "}, b: {set: '{n: .n, m: (.m + 1)}'}]", `{"n":18446744073709551615,"m":9007199254740993}`, `{"m":9007199254740994,"n":18446744073709551615}`, "0 /"},
		{"a skipped task ignores its then", "do: [a: {if: .x, set: '1', then: end}, b: {set: '2'}]", `{}`, `2`, ""},
		{"export sees the output", "do: [a: {set: '1', export: {as: '$context + {a: .}'}}, b: {set: $context}]", ``, `{"a":1}`, ""},
		{"end leaves all lists, and the output is still made", "output: {as: '[.]'}\ndo: [a: {do: [b: {set: '1', then: end}]}, c: {set: '2'}]", ``, `[1]`, ""},
		{"while is tested before each round", "do: [a: {for: {in: '[1,2,3]'}, while: '. < 3', do: [b: {set: '. + $item'}]}]", `0`, `3`, ""},
		{"exit leaves the loop", "do: [a: {for: {in: '[1,2,3]'}, do: [b: {if: '$index == 1', set: $item, then: exit}]}]", `0`, `2`, ""},
		{"then leads back", "do: [a: {" + post("/", ". + 1") + "}, b: {switch: [more: {when: '. < 3', then: a}]}]", `0`, `3`, "0 /,0 /,0 /"},
		{"a fork keeps the order of its branches", "do: [a: {fork: {branches: [b: {" + post("/slow", "1") + "}, c: {" + post("/", "2") + "}]}}]", ``, `[1,2]`, "0 /slow,0 /"},
		{"the first success wins", "do: [a: {fork: {compete: true, branches: [b: {" + post("/slow", "1") + "}, c: {" + post("/status/500", "2") + "}, d: {wait: PT1S}]}}]", `3`, `3`, "0 /slow,0 /status/500"},
		{"all competitors fail", "do: [a: {fork: {compete: true, branches: [b: {" + post("/status/500", "1") + "}, c: {" + post("/status/404", "2") + "}]}}]", ``, `404 task /do/0/a/fork/branches/1/c: Answered 404: 2`, "0 /status/500,0 /status/404"},
		{"parallel rounds keep the order of the list", "do: [a: {metadata: {sidestep.dev/parallel: 2}, for: {in: .}, do: [b: {wait: {seconds: '${ $item }'}}, c: {" + post("/", "$item") + "}]}]", `[5,1,2]`, `[5,1,2]`, "1 /,3 /,5 /"},
		{"retries succeed", "do: [a: {try: [b: {" + post("/flaky", "1") + "}], catch: {retry: {" + retry3 + "}}}]", ``, `1`, "0 /flaky,1 /flaky,3 /flaky"},
		{"exhausted retries pass the error on", "do: [a: {try: [b: {" + post("/status/500", "1") + "}], catch: {retry: {" + retry3 + "}}}]", ``, `500 task /do/0/a/try/0/b: Answered 500: 1`, "0 /status/500,1 /status/500,3 /status/500,7 /status/500"},
		{"handlers run after the last retry", "do: [a: {try: [b: {" + post("/status/500", "1") + "}], catch: {retry: {delay: PT2S, limit: {duration: PT3S}}, do: [c: {wait: PT1H}, d: {set: $error.status}]}}]", ``, `500`, "0 /status/500,2 /status/500"},
		{"an attempt has its own timeout", "do: [a: {try: [b: {" + post("/slow", "1") + "}], catch: {retry: {limit: {attempt: {count: 1, duration: PT5S}}}, do: [c: {set: $error.status}]}}]", ``, `408`, "0 /slow,5 /slow"},
		{"exceptWhen passes the error on", "do: [a: {try: [b: {raise: {error: {type: x, status: 409}}}], catch: {exceptWhen: '$error.status == 409'}}]", ``, `409 task /do/0/a/try/0/b: x`, ""},
		{"a timeout is caught by its type", "do: [a: {try: [b: {timeout: {after: PT2S}, wait: PT1H}], catch: {errors: {with: {type: 'https://serverlessworkflow.io/spec/1.0.0/errors/timeout'}}, then: d}}, c: {set: '1'}, d: {" + post("/", ".") + "}]", `7`, `7`, "2 /"},
		{"a function gets its arguments", "use: {functions: {twice: {set: '.n * 2'}}}\ndo: [a: {call: twice, with: {n: '${ . }'}}]", `4`, `8`, ""},
		{"a schema refuses input", "input: {schema: {document: {type: object, required: [id]}}}\ndo: [a: {set: '1'}]", `{}`, `400 Invalid data: the input does not match its schema: at '': missing property 'id'`, ""},
		{"several results are an error", "do: [a: {set: '1, 2'}]", ``, `400 task /do/0/a: Expression failed: 1, 2: has several results; put [ ] around it for a list`, ""},
		{"variables of a URI are escaped", `do: [a: {call: http, with: {method: get, endpoint: "http://a/{x}?y={x}", query: {z: [1, 2]}}}]`, `{"x":"../a b&c"}`, `null`, "0 /..%2Fa%20b%26c?y=..%2Fa%20b%26c&z=1&z=2"},
		{"a header has no line break", `do: [a: {call: http, with: {method: get, endpoint: "http://a", headers: {x: '${ . }'}}}]`, `"a\r\nb: c"`, `400 task /do/0/a: Expression failed: the header x has a line break or another control character`, ""},
		{"no try catches a limit", "do: [a: {try: [b: {set: 'last(repeat(1))'}], catch: {}}]", ``, `500 task /do/0/a/try/0/b: Limit exceeded: an expression needs more than 50000000 steps`, ""},
		{"a catch without retry ends the error", "do: [a: {try: [b: {" + post("/status/500", "1") + "}], catch: {}}]", `7`, `7`, "0 /status/500"},
		{"times may have fractions", "do: [a: {set: 'map(fromdate)'}]", `["1970-01-01T00:01:00.25Z","1970-01-01T00:00:01Z"]`, `[60,1]`, ""},
		{"the runtime has a version", "do: [a: {set: '$runtime.version | length > 0'}]", ``, `true`, ""},
		{"a workflow that is only started leaves the data", "do: [a: {input: {from: .order}, run: {await: false, workflow: {namespace: shop, name: inner, version: 1.0.0, input: {id: '${ .id }'}}}}]", `{"order":{"id":7,"total":30}}`, `{"id":7,"total":30}`, "0 event"},
		{"an endless loop ends", "do: [a: {switch: [b: {then: a}]}]", ``, `500 task /do/0/a: Limit exceeded: the run has begun more than 100000 tasks without a wait between them`, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			p := mustParse(t, header+c.text)
			for _, saves := range []bool{false, true} {
				w := world{saves: saves}
				step, _ := w.start(p, c.input)
				if got, calls := describe(step), strings.Join(w.calls, ","); got != c.want || calls != c.calls {
					t.Errorf("with saves %v:\n got %s after %q\nwant %s after %q", saves, got, calls, c.want, c.calls)
				}
			}
		})
	}
}

func TestAFaultedRunGoesOnAtTheFailingTask(t *testing.T) {
	t.Parallel()
	p := mustParse(t, header+"timeout: {after: PT1M}\ndo: [a: {for: {in: '[1]'}, do: [b: {"+post("/b", "1")+"}, c: {"+post("/c", ". + 1")+"}]}]")
	w := world{saves: true, perform: func(e *Effect) Outcome {
		return Outcome{Status: map[string]int{"b": 200, "c": 500}[nameOf(e.Task)], Message: Message{Data: e.Request.Body}}
	}}
	step, r := w.start(p, "")
	if step.Fault == nil {
		t.Fatalf("got %s, want a fault", step.Output)
	}
	later := world{saves: true, now: epoch.Add(time.Hour)}
	if step, _ = later.finish(r); describe(step) != "2" || !slices.Equal(later.keys, w.keys[1:]) {
		t.Errorf("got %s after the calls %q, want 2 after %q", describe(step), later.keys, w.keys[1:])
	}
}

func TestAnUnrepeatableCallIsNotMadeAgainAfterItsOutputHasFailed(t *testing.T) {
	t.Parallel()
	for repeatable, want := range map[string]int{"true": 2, "false": 1} {
		w := world{saves: true}
		_, r := w.start(mustParse(t, header+"do: [a: {metadata: {sidestep.dev/repeatable: "+repeatable+"}, output: {as: error}, "+post("/", "1")+"}]"), "")
		if step, _ := w.finish(r); step.Fault == nil || len(w.calls) != want {
			t.Errorf("repeatable: %s: got %s after the calls %q, want a fault after %d", repeatable, describe(step), w.calls, want)
		}
	}
}

// randomTasks returns a random list of tasks whose input and output are numbers.
func randomTasks(random *rand.Rand, depth int) string {
	var tasks []string
	for i := range 1 + random.IntN(3) {
		kinds := []func() string{
			func() string { return "set: '. + ($context.n // 1)'" },
			func() string { return post("/", ". * 2 % 1000") },
			func() string { return post("/slow", ". + 3") },
			func() string { return "wait: PT20S" },
			func() string { return "if: '. % 5 == 0', " + post("/status/500", ".") },
			func() string { return "if: '. % 7 == 0', raise: {error: {type: odd, status: 400}}" },
			func() string { return "emit: {event: {with: {type: t, data: '${ . }'}}}, output: {as: .data}" },
			func() string { return "if: '. % 4 == 0', " + post("/slow", ". + 1") + ", then: t0" },
		}
		if inner := func() string { return randomTasks(random, depth-1) }; depth > 0 {
			kinds = append(kinds[random.IntN(len(kinds)):],
				func() string { return "timeout: {after: PT130S}, do: " + inner() },
				func() string { return "for: {in: '[1,2]'}, do: " + inner() },
				func() string {
					return "metadata: {sidestep.dev/parallel: 2}, for: {in: '[1,2,3]'}, output: {as: add}, do: " + inner()
				},
				func() string {
					return fmt.Sprintf("output: {as: '[.] | flatten | add'}, fork: {compete: %v, branches: [a: {do: %s}, b: {do: %s}]}", random.IntN(2) == 0, inner(), inner())
				},
				func() string {
					return "try: " + inner() + ", catch: {retry: {jitter: {from: PT1S, to: PT9S}, limit: {attempt: {count: 1}}}, do: " + inner() + "}"
				})
		}
		export := []string{"", "", ", export: {as: '{n: (. % 9)}'}"}[random.IntN(3)]
		tasks = append(tasks, fmt.Sprintf("t%d: {%s%s}", i, kinds[random.IntN(len(kinds))](), export))
	}
	return "[" + strings.Join(tasks, ", ") + "]"
}

func TestSavingAfterEveryEffectChangesNothing(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		text := header + "timeout: {after: PT10M}\ndo: " + randomTasks(rand.New(rand.NewPCG(seed, 0)), 2)
		p := mustParse(t, text)
		plain, saving := world{}, world{saves: true}
		want, _ := plain.start(p, "1")
		got, _ := saving.start(p, "1")
		if describe(got) != describe(want) || !slices.Equal(saving.calls, plain.calls) || !slices.Equal(saving.keys, plain.keys) {
			t.Errorf("seed %d: got %s after %q, want %s after %q\n%s", seed, describe(got), saving.calls, describe(want), plain.calls, text)
		}
		if keys := slices.Compact(slices.Sorted(slices.Values(plain.keys))); len(keys) != len(plain.keys) {
			t.Errorf("seed %d: two effects have one key: %q\n%s", seed, plain.keys, text)
		}
	}
}
