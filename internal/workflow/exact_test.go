package workflow

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// oddScalars lists expressions for values that may not survive a JSON round trip, and for similar values that do.
var oddScalars = []string{
	`"/4CJUE5H" | @base64d`, `"/oCJUE5H" | @base64d`, `"w6k=" | @base64d`, `"ww==" | @base64d`, `"%ed%a0%80" | @urid`,
	`"\u0000bQQ=="`, `"\u0000nNaN"`, `"\u0000"`, `"\ufffd"`, `"\\ufffd"`, `"\ufeffa"`, `"\u2028<&>"`, `""`, `"12"`,
	`infinite`, `-infinite`, `infinite - infinite`, `1.7976931348623157e308`, `5e-324`, `0.1`, `1e21`, `1e20`, `1.5 * 2`, `7.9 | floor`,
	`pow(2; 62)`, `0`, `1 - 1`, `0.5 - 0.5`, `-(0.5 - 0.5)`, `-1`, `9007199254740993`, `18446744073709551615`,
	`18446744073709551615 - 18446744073709551615`, `18446744073709551615 - 18446744073709551610`,
	`"0" | fromjson`, `"-0" | fromjson`, `"1.0" | fromjson`, `"1.10" | fromjson`, `"1E+999" | fromjson`, `null`, `true`, `[]`, `{}`,
}

func oddValue(random *rand.Rand, depth int) string {
	parts := make([]string, 1+random.IntN(4))
	switch kind := random.IntN(4); {
	case depth == 0 || kind == 0:
		return "(" + oddScalars[random.IntN(len(oddScalars))] + ")"
	case kind == 1:
		for i := range parts {
			parts[i] = oddValue(random, depth-1)
		}
		return "[" + strings.Join(parts, ", ") + "]"
	}
	for i := range parts {
		parts[i] = "(" + oddValue(random, 0) + " | tostring): " + oddValue(random, depth-1)
	}
	return "{" + strings.Join(parts, ", ") + "}"
}

// probe is an expression that renders everything jq can observe about its input as one string.
const probe = `[.. | if type == "object" then keys | join("|") elif type == "string" then . ` +
	`elif type == "number" then [., -., isnan, isinfinite, . * 9007199254740993, . + 1, atan2(.; -1)] | tojson else type end] | join(" ")`

// sentBy runs p and returns everything that the run sends, and its result.
func sentBy(p *Program, saves bool) (sent []string) {
	w := world{saves: saves, perform: func(e *Effect) Outcome {
		if r := e.Request; r != nil {
			sent = append(sent, fmt.Sprint(r.URL, r.Header, string(r.Body)))
		} else {
			sent = append(sent, string(e.Event))
		}
		return Outcome{Status: 200}
	}}
	step, _ := w.start(p, "")
	return append(sent, describe(step))
}

func TestARunThatIsStoredBeforeEachTaskSendsTheSameBytes(t *testing.T) {
	t.Parallel()
	values := slices.Clone(oddScalars)
	for seed := range uint64(100) {
		values = append(values, oddValue(rand.New(rand.NewPCG(seed, 0)), 3))
	}
	const rest = "rest: {wait: PT1S}"
	upload := func(of string) string {
		return "{do: [" + rest + `, up: {call: http, with: {method: put, endpoint: "http://a", headers: {content-type: image/png}, body: '${ ` + of + " | " + probe + " }'}, output: {as: $input}}]}"
	}
	// Pass the value through every place where a run stores data: inputs, context, loop items, loop outputs and call arguments.
	tasks := `
- input: ` + upload(".") + `
- loop: {metadata: {sidestep.dev/parallel: 2}, for: {in: '[., ., .]'}, do: [item: ` + upload("$item") + `]}
- outputs: ` + upload("[., $context]") + `
- json: {try: [a: {` + post("/", "$context") + `}], catch: {}}
- event: {try: [a: {emit: {event: {with: {type: t, datacontenttype: image/png, data: '${ $context }'}}}}], catch: {}}
- last: {set: $context}`
	for _, value := range values {
		p := mustParse(t, header+"do:\n- make: {set: '"+value+"', export: {as: .}}"+tasks)
		want, got := sentBy(p, false), sentBy(p, true)
		if len(want) < 6 || !slices.Equal(got, want) {
			t.Errorf("%s:\n got %q\nwant %q", value, got, want)
		}
	}
}

func savedWith(t *testing.T, expression string) []byte {
	t.Helper()
	r, _ := mustParse(t, header+"do: [a: {set: '"+expression+"'}, b: {wait: PT1S}]").Start("run", Message{})
	r.Advance(func() time.Time { return epoch })
	return r.Save()
}

// A run must be saved in plainFormat whenever JSON can hold its data, because older releases read no other format.
func TestOnlyARunThatJSONWouldSpoilHasANewFormat(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		expression string
		format     int
		value      string
		fields     int
	}{
		{`{a: ["\u0000bQQ==", "é\ufffd", 0.5, 7, 18446744073709551615]}`, 1, `{"a":["\u0000bQQ==","é` + "\ufffd" + `",0.5,7,18446744073709551615]}`, 7},
		{`[1 - 1, 1.5 * 2]`, 1, `[0,3]`, 8},
		{`"/w==" | @base64d`, 2, `"\u0000b/w=="`, 7},
		{`[infinite - infinite]`, 2, `["\u0000nNaN"]`, 7},
	} {
		text := savedWith(t, c.expression)
		var fields map[string]json.RawMessage
		if err := json.Unmarshal(text, &fields); err != nil {
			t.Fatal(err)
		}
		if string(fields["format"]) != fmt.Sprint(c.format) || !bytes.Contains(fields["values"], []byte(c.value)) || len(fields) != c.fields {
			t.Errorf("%s: got format %s, %s and the fields %v", c.expression, fields["format"], fields["values"], slices.Sorted(maps.Keys(fields)))
		}
	}
}

func TestARunOfTheFirstFormatIsReadAsItIsWritten(t *testing.T) {
	t.Parallel()
	const stored = `{"format":1,"id":"run","tasks":2,"context":0,"root":{"raw":1,"input":1,"started":1767225600000,"children":[` +
		`{"raw":1,"input":1,"started":1767225600000,"until":1767225601000}]},"values":[{},["\u0000bQQ==",0,1.0]],` +
		`"definition":{"do":[{"a":{"wait":"PT1S"}}],"document":{"dsl":"1.0.3","name":"test","namespace":"shop","version":"1.0.0"}}}` + "\n"
	r, err := Restore([]byte(stored), Compile)
	if err != nil {
		t.Fatal(err)
	}
	if again := string(r.Save()); again != stored {
		t.Errorf("it is stored again as %s", again)
	}
	if step, _ := (&world{now: epoch}).finish(r); describe(step) != `["\u0000bQQ==",0,1.0]` {
		t.Errorf("got %s", describe(step))
	}
}

func TestBytesLeaveARunWholeOrNotAtAll(t *testing.T) {
	t.Parallel()
	const file, refused = `("/w==" | @base64d)`, "has a text that is not UTF-8, which JSON cannot carry"
	for task, want := range map[string]string{
		post("/", "{file: "+file+"}"):                                 "the body " + refused,
		post("/", "{"+file+": 1}"):                                    "the body " + refused,
		post("/", `"\\ufffd"`):                                        `"\\ufffd"`,
		"set: '[" + file + "]'":                                       "the output " + refused,
		"emit: {event: {with: {type: t, data: '${ " + file + " }'}}}": "the event " + refused,
		"emit: {event: {with: {type: t, datacontenttype: image/png, data: '${ " + file + " }'}}}, output: {as: .type}": `{"data_base64":"/w==","datacontenttype":"image/png"`,
	} {
		if got := sentBy(mustParse(t, header+"do: [a: {"+task+"}]"), false)[0]; !strings.Contains(got, want) {
			t.Errorf("%s:\n got %s\nwant %s", task, got, want)
		}
	}
}
