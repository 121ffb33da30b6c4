package workflow

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/openapi"
)

var mistakes = []struct{ text, want string }{
	{"do:\n- a:\n    call: http\n    with:\n      method: get\n      endpont: http://a", `line 7: do[0].a.with.endpont: unknown field; did you mean "endpoint"?`},
	{"do:\n- a: {set: '1', then: refnd}\n- refund: {set: '1'}", `line 3: do[0].a.then: there is no task "refnd" in the same list; did you mean "refund"?`},
	{"do:\n- a: {set: '.a |'}", `line 3: do[0].a.set: is not jq: unexpected EOF`},
	{"do:\n- a: {set: '$contxt'}", `line 3: do[0].a.set: unknown variable $contxt; did you mean "$context"?`},
	{"do:\n- a: {set: 'lenght'}", `line 3: do[0].a.set: jq has no function lenght/0 here; did you mean length/0?`},
	{"do:\n- a: {set: 'halt'}", `jq has no function halt/0 here`},
	{"do:\n- a: {set: '$_meter'}", `are reserved`},
	{"do:\n- a: {set: 'test(.pattern)'}", `written out`},
	{"do:\n- a: {set: $secrets.a}", `$secrets is only for the authentication, headers and query of a call`},
	{"do:\n- a: {swich: []}", `line 3: do[0].a.swich: unknown field; did you mean "switch"?`},
	{"do:\n- a:\n  set: '1'", `line 3: do[0]: want one name, with its fields indented beneath it`},
	{"do:\n- a: {wait: soon}", `line 3: do[0].a.wait: want a duration such as PT30S or {seconds: 30}, got "soon"`},
	{"do:\n- a: {wait: PT1S, wait: PT2S}", `is given twice`},
	{"do:\n- a: {listen: {to: {}}}", `line 3: do[0].a.listen.to: want one of one, any and all`},
	{"do:\n- a: {listen: {to: {any: [], until: 'true'}}}", `line 3: do[0].a.listen.to.until: is not supported: put the listen into a for, or lead back to it with then`},
	{"do:\n- a: {listen: {to: {one: {with: {type: t}, correlate: {id: {from: .id}}}}}}", `line 3: do[0].a.listen.to.one.correlate.id: without expect is not supported: give the value that this run waits for, such as ${ .id }`},
	{"do:\n- a: {listen: {to: {one: {with: {data: '${ . == $input }'}}}}}", `line 3: do[0].a.listen.to.one.with.data: cannot use $input, as it sees only the event; compare with the run's data in correlate.expect`},
	{"do:\n- a: {listen: {to: {one: {with: {type: t}, correlate: {id: {from: .id, expect: .id}}}}}}", `line 3: do[0].a.listen.to.one.correlate.id.expect: would be taken as a text; write ${ .id }`},
	{"do:\n- a: {wait: PT1S, metadata: {sidestep.dev/answers-within: 1h}}", `line 3: do[0].a.metadata.sidestep.dev/answers-within: is only for call: http, openapi and event`},
	{"do:\n- a: {run: {workflow: {namespace: other, name: b}}}", `line 3: do[0].a.run.workflow.namespace: is not supported: name a workflow of another namespace as a target, and use call: event`},
	{"do:\n- a: {wait: PT1S, metadata: {sidestep.dev/repeatble: 'false'}}", `did you mean "sidestep.dev/repeatable"?`},
	{"use: {functions: {f: {call: f}}}\ndo: [a: {call: f}]", `the function calls itself`},
	{"input: {schema: {document: {$ref: 'file:///schema.json'}}}\ndo: [a: {wait: PT1S}]", `refer within the schema`},
	{"input: {schema: {document: {anyOf: [$ref: '#', $ref: '#']}}}\ndo: [a: {wait: PT1S}]", `refers to itself`},
	{"schedule: {cron: 'TZ=UTC'}\ndo: [a: {wait: PT1S}]", `want five fields`},
	{"schedule: {cron: 'TZ=Europe/Rom 0 0 * * *'}\ndo: [a: {wait: PT1S}]", `want a known time zone`},
	{"do: [a: {wait: PT1S, timeout: PT5S}]", `do[0].a.timeout: want {after: PT5S}`},
	{"do: [a: {wait: PT1S, set: '1'}]", `do[0].a.wait: the task has set already`},
	{"do: [a: {set: {x: '${ .a } and ${ .b }'}}]", `an expression must be the whole value`},
	{"do: [a: {call: http, with: {method: get, endpoint: 'http://a/{order.id}'}}]", `{order.id} names no field at the top`},
	{"do: &a [a: {do: *a}]", `nested too deeply`},
}

func TestEachMistakeGetsOneLine(t *testing.T) {
	t.Parallel()
	for _, c := range mistakes {
		_, err := Parse([]byte(header + c.text))
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s\n got %v\nwant %s", c.text, err, c.want)
		}
	}
}

func TestScheduledTimes(t *testing.T) {
	t.Parallel()
	for schedule, want := range map[string]string{
		"cron: '0 3 * * *'": "2026-01-01T03:00:00Z", "every: PT15M": "2026-01-01T00:15:00Z", "cron: '@daily', every: PT1H": "2026-01-01T01:00:00Z",
		"cron: '0 0 * * 7'": "2026-01-04T00:00:00Z", "cron: '0 0 * * 6-7'": "2026-01-03T00:00:00Z",
	} {
		p := mustParse(t, header+"schedule: {"+schedule+"}\ndo: [a: {wait: PT1S}]")
		if got := p.Schedule.Next(epoch.Add(time.Minute)).UTC().Format(time.RFC3339); got != want {
			t.Errorf("%s: got %s, want %s", schedule, got, want)
		}
	}
}

func TestOperationsOfOpenAPI3(t *testing.T) {
	t.Parallel()
	d, err := ParseDocument([]byte(`
openapi: 3.0.0
servers: [{url: "/{version}", variables: {version: {default: v1}}}]
components: {parameters: {id: {name: id, in: path, required: true}}}
paths:
  /pets/{id}:
    parameters: [$ref: "#/components/parameters/id"]
    put: {operationId: update, parameters: [{name: tag, in: query}], requestBody: {content: {application/json: {}}}}`),
		&url.URL{Scheme: "http", Host: "a", Path: "/api.yaml"})
	if err != nil {
		t.Fatal(err)
	}
	r, err := d.Request(&Operation{call: openapi.Operation{ID: "update", Parameters: map[string]any{"id": 7, "tag": []any{"x", "y"}, "name": "Rex"}}})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := r.Method+" "+r.URL.String()+" "+string(r.Body), `PUT http://a/v1/pets/7?tag=x&tag=y {"name":"Rex"}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// FuzzParse parses arbitrary text. If it is a valid definition, it starts a run, advances it until it waits, and saves it.
func FuzzParse(f *testing.F) {
	for _, c := range mistakes {
		f.Add(header + c.text)
	}
	f.Add(header + "do: [a: {try: [b: {for: {in: '[1]'}, do: [c: {" + post("/{x}", ".x + 1") + "}]}], catch: {retry: {delay: PT1S}}}]")
	f.Add(header + "schedule: {on: {any: [with: {type: t}]}}\ndo: [a: {fork: {branches: [b: {emit: {event: {with: {type: t}}}}, c: {wait: PT1S}]}}]")
	f.Fuzz(func(t *testing.T, text string) {
		p, err := Parse([]byte(text))
		if err != nil {
			return
		}
		r, err := p.Start("run", Message{Data: []byte(`{"x":1}`)})
		if err != nil {
			t.Fatal(err)
		}
		r.Advance(time.Now)
		if _, err := Restore(r.Save(), Compile); err != nil {
			t.Fatal(err)
		}
	})
}
