package workflow

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

func pick[T any](random *rand.Rand, from ...T) T { return from[random.IntN(len(from))] }

func several(random *rand.Rand, lo, hi int, one func() string) string {
	parts := make([]string, lo+random.IntN(hi-lo+1))
	for i := range parts {
		parts[i] = one()
	}
	return strings.Join(parts, ",")
}

// randomData returns random JSON. It uses few distinct names and values, so that random schemas often apply to it.
func randomData(random *rand.Rand, depth int) string {
	inner := func() string { return randomData(random, depth-1) }
	switch which := random.IntN(3); {
	case depth > 0 && which == 0:
		return "[" + several(random, 0, 3, inner) + "]"
	case depth > 0 && which == 1:
		return "{" + several(random, 0, 3, func() string { return pick(random, `"a":`, `"b":`, `"ab":`) + inner() }) + "}"
	}
	return pick(random, "null", "true", "false", "0", "-0.0", "1", "1.0", "10e-1", "-1", "2", "2.5", "0.25E+1", "1e2", "100", `""`, `"a"`, `"ab"`, `"é("`, `"2026-01-01"`)
}

func randomSchema(random *rand.Rand, depth int, hasDefs bool) string {
	if depth == 0 && random.IntN(2) == 0 {
		return pick(random, "true", "true", "false", "{}")
	}
	inner := func() string { return randomSchema(random, depth-1, hasDefs) }
	keyword := func() string {
		if depth > 0 && random.IntN(3) > 0 {
			switch random.IntN(4) {
			case 0:
				return pick(random, `"allOf"`, `"anyOf"`, `"oneOf"`, `"prefixItems"`) + ":[" + several(random, 1, 3, inner) + "]"
			case 1:
				return pick(random, `"properties"`, `"patternProperties"`, `"dependentSchemas"`, `"dependencies"`) + ":{" +
					several(random, 1, 2, func() string { return pick(random, `"a":`, `"b":`) + inner() }) + "}"
			}
			return pick(random, `"not":`, `"items":`, `"contains":`, `"additionalProperties":`, `"propertyNames":`, `"unevaluatedItems":`, `"unevaluatedProperties":`,
				`"if":`+inner()+`,"then":`, `"if":`+inner()+`,"else":`, `"items":[`+inner()+`],"additionalItems":`, `"minContains":2,"contains":`, `"maxContains":1,"contains":`) + inner()
		}
		if hasDefs && random.IntN(8) == 0 {
			return `"$ref":"#/definitions/d"`
		}
		return pick(random, `"type":"integer"`, `"type":"number"`, `"type":["array","null"]`, `"type":"object"`, `"type":["string","boolean"]`,
			`"const":`+randomData(random, 1), `"enum":[`+randomData(random, 1)+","+randomData(random, 1)+"]", `"uniqueItems":true`, `"uniqueItems":true`,
			`"minimum":1`, `"maximum":2.5`, `"exclusiveMinimum":1`, `"exclusiveMaximum":2.5`, `"multipleOf":0.5`, `"multipleOf":2`, `"minLength":2`, `"maxLength":1`,
			`"pattern":"^a"`, `"pattern":"^\\pL{2,9}$"`, `"format":"date"`, `"format":"regex"`, `"minItems":2`, `"maxItems":1`, `"minProperties":2`, `"maxProperties":1`,
			`"required":["a"]`, `"dependentRequired":{"a":["b"]}`, `"dependencies":{"b":["a"]}`, `"unevaluatedItems":false`, `"unevaluatedProperties":false`)
	}
	return "{" + several(random, 1, 3, keyword) + "}"
}

func validateNow(s *jsonschema.Schema, data any) (steps int, err error) {
	at := activation{Run: &Run{meter: meter{Context: context.Background(), clock: func() time.Time { return epoch }, read: epoch}}}
	err = at.validate(s, &value{data: data}, "input")
	return at.meter.steps, err
}

func TestValidationHasTheVerdictsOfTheLibrary(t *testing.T) {
	t.Parallel()
	verdicts := map[bool]int{}
	for seed := range uint64(1000) {
		random := rand.New(rand.NewPCG(seed, 0))
		draft := pick(random, "http://json-schema.org/draft-04", "http://json-schema.org/draft-06", "http://json-schema.org/draft-07",
			"https://json-schema.org/draft/2019-09", "https://json-schema.org/draft/2020-12", "https://json-schema.org/draft/2020-12")
		text := fmt.Sprintf(`{"$schema":"%s/schema","definitions":{"d":%s},%s`, draft, randomSchema(random, 1, false), randomSchema(random, 2, true)[1:])
		document, _ := decode([]byte(text))
		library := jsonschema.NewCompiler()
		if err := library.AddResource("urn:schema", document); err != nil {
			t.Fatal(err)
		}
		theirs, refused := library.Compile("urn:schema")
		ours, err := new(loading).compileSchema(document)
		if (err == nil) != (refused == nil) {
			t.Fatalf("%s: got %v, want %v", text, err, refused)
		}
		for i := 0; i < 40 && err == nil; i++ {
			input := randomData(random, 2)
			data, _ := decode([]byte(input))
			want := theirs.Validate(data)
			if _, got := validateNow(ours, data); (got == nil) != (want == nil) {
				t.Fatalf("%s\nfor %s: got %v, want %v", text, input, got, want)
			}
			verdicts[want == nil]++
		}
	}
	if min(verdicts[true], verdicts[false]) < 3000 {
		t.Errorf("the verdicts are %v, want many of both", verdicts)
	}
}

func withSchema(schema string) string {
	return header + "input: {schema: {document: " + schema + "}}\ndo: [a: {set: '1'}]"
}

func TestSchemasSeeTheNumbersOfJq(t *testing.T) {
	t.Parallel()
	p := mustParse(t, header+`do: [a: {set: '[1 + 1, 2.5 * 2, 100000000000000000000 + 1, infinite - infinite]', output: {schema: {document:
  {uniqueItems: true, prefixItems: [const: 2.0, {type: integer, maximum: 5}, exclusiveMinimum: 1e20, type: "null"]}}}}]`)
	if step, _ := new(world).start(p, ""); step.Fault != nil {
		t.Error(step.Fault)
	}
}

// signs returns lists that differ only in the signs of their items.
func signs(length int) string {
	lists := make([]string, 1<<length)
	for i := range lists {
		lists[i] = "[" + strings.NewReplacer("0", "1,", "1", "-1,").Replace(fmt.Sprintf("%0*b", length, i)) + "0]"
	}
	return strings.Join(lists, ",")
}

// This test is not parallel, because it measures the allocations of the whole process.
func TestValidationTakesLittleMemoryAndEnds(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector changes what is allocated")
	}
	const limit = "a schema needs more than 5000000 steps"
	list := func(item string, n int) string { return "[" + strings.Repeat(item+",", n-1) + item + "]" }
	long := strings.Repeat("k", 40_000)
	fanOut := `{$defs: {a: {anyOf: ` + list("{type: string}", 40) + `}, b: {oneOf: ` + list("{$ref: '#/$defs/a'}", 40) + `}}, items: {not: {$ref: '#/$defs/b'}}}`
	for _, c := range []struct{ schema, input, want string }{
		{`{additionalProperties: {items: {type: string}}}`, `{"` + long + `":` + list("0", 3000) + "}", `kkk.../0': got number, want string`},
		{`{uniqueItems: true}`, "[" + signs(13) + ",[1,1,1,1,1,1,1,1,1,1,1,1,1.0,0]]", "items at 0 and 8,192 are equal"},
		{`{items: {enum: ` + list(`"`+long[:2000]+`"`, 100) + `}}`, list("0", 3000), "at '/0': value must be one of"},
		{`{additionalProperties: false}`, `{"` + long + `":1}`, "kkk...' not allowed"},
		{`{pattern: '^a'}`, `"` + long + `"`, "kkk...' does not match pattern '^a'"},
		{`{pattern: '^k*$'}`, `"` + long + `"`, "1"},
		{`{pattern: '^\pL{1,400}$'}`, `"` + long[:400] + `"`, "1"},
		{`{pattern: '^(?:k+|` + strings.Repeat("a{1000}", 90) + `)$'}`, `"` + long + `"`, limit},
		{`{$schema: 'http://json-schema.org/draft-07/schema', format: regex}`, `"(?:` + long[:3000] + `){1000}"`, "1"},
		{`{$schema: 'http://json-schema.org/draft-07/schema', format: regex}`, `"` + strings.Repeat(`\\pL`, 50_000) + `"`, "more than 32 MiB"},
		{`{items: {type: integer}}`, list("1e9999", 10_000), "1"},
		{`{patternProperties: {definitions: {$ref: '#/patternProperties/definitions'}}}`, `{"definitions":1}`, "the schema refers to itself"},
		{`{items: {allOf: ` + list("true", 5000) + `}}`, list("0", 2000), limit},
		{fanOut, list("0", 100), "1"},
	} {
		p := mustParse(t, withSchema(c.schema))
		var step Step
		took := allocated(func() { step, _ = new(world).start(p, c.input) })
		if got := describe(step); !strings.Contains(got, c.want) || c.want == "1" && got != "1" || took > 64<<20 {
			t.Errorf("%.100s: got %.600s with %d MiB, want %s", c.schema, got, took>>20, c.want)
		}
	}
}

func TestEachKeywordIsCharged(t *testing.T) {
	t.Parallel()
	const n = 20_000
	numbers, members := make([]any, n), map[string]any{}
	for i := range n {
		numbers[i], members[fmt.Sprint(i)] = i, i
	}
	text, all := strings.Repeat("a", 128*n), string(encode(numbers[:5000]))
	for schema, data := range map[string]any{
		`{"uniqueItems":true}`: numbers, `{"contains":false}`: numbers, `{"unevaluatedItems":true}`: numbers, `{"items":{"enum":` + all + `}}`: numbers[4900:5000],
		`{"properties":{}}`: members, `{"propertyNames":true}`: members, `{"unevaluatedProperties":true}`: members,
		`{"maxLength":1}`: text, `{"pattern":"bc[de]"}`: text[:32*n], `{"$schema":"http://json-schema.org/draft-07/schema","format":"uri"}`: text,
		`{"items":{"multipleOf":1e-9999}}`: numbers[:200],
	} {
		document, _ := decode([]byte(schema))
		s, err := new(loading).compileSchema(document)
		if err != nil {
			t.Fatal(err)
		}
		if steps, _ := validateNow(s, data); steps < n/4 {
			t.Errorf("%.80s: got %d steps, want %d at least", schema, steps, n/4)
		}
	}
}

func TestSchema_AlwaysReportsTheSameOfSeveralErrors(t *testing.T) {
	t.Parallel()
	for _, schema := range []string{
		"dependentRequired: {a: [x], b: [y]}", "patternProperties: {a: {type: string}, ^a: {type: array}}",
		"properties: {a: {$ref: x}, b: {$ref: y}}", "properties: {a: {minimum: x}, b: {minimum: y}}", "minimum: x, maximum: y",
	} {
		seen := map[string]bool{}
		for range 30 {
			p, err := Parse([]byte(header + "input: {schema: {document: {" + schema + "}}}\ndo: [a: {set: {}}]"))
			if err == nil {
				r, _ := p.Start("id", Message{ContentType: "application/json", Data: []byte(`{"a": 1, "b": 1}`)})
				err = r.Advance(func() time.Time { return epoch }).Fault
			}
			seen[err.Error()] = true
		}
		if len(seen) != 1 {
			t.Errorf("%s: got %v", schema, seen)
		}
	}
}
