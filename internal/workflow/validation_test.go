package workflow

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/testkit"
)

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
		took := testkit.Allocated(func() { step, _ = new(world).start(p, c.input) })
		if got := describe(step); !strings.Contains(got, c.want) || c.want == "1" && got != "1" || took > 64<<20 {
			t.Errorf("%.100s: got %.600s with %d MiB, want %s", c.schema, got, took>>20, c.want)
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
