package validation

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/testkit"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

func randomSchema(random *rand.Rand, depth int, hasDefs bool) string {
	if depth == 0 && random.IntN(2) == 0 {
		return testkit.Pick(random, "true", "true", "false", "{}")
	}
	inner := func() string { return randomSchema(random, depth-1, hasDefs) }
	keyword := func() string {
		if depth > 0 && random.IntN(3) > 0 {
			switch random.IntN(4) {
			case 0:
				return testkit.Pick(random, `"allOf"`, `"anyOf"`, `"oneOf"`, `"prefixItems"`) + ":[" + testkit.Several(random, 1, 3, inner) + "]"
			case 1:
				return testkit.Pick(random, `"properties"`, `"patternProperties"`, `"dependentSchemas"`, `"dependencies"`) + ":{" +
					testkit.Several(random, 1, 2, func() string { return testkit.Pick(random, `"a":`, `"b":`) + inner() }) + "}"
			}
			return testkit.Pick(random, `"not":`, `"items":`, `"contains":`, `"additionalProperties":`, `"propertyNames":`, `"unevaluatedItems":`, `"unevaluatedProperties":`,
				`"if":`+inner()+`,"then":`, `"if":`+inner()+`,"else":`, `"items":[`+inner()+`],"additionalItems":`, `"minContains":2,"contains":`, `"maxContains":1,"contains":`) + inner()
		}
		if hasDefs && random.IntN(8) == 0 {
			return `"$ref":"#/definitions/d"`
		}
		return testkit.Pick(random, `"type":"integer"`, `"type":"number"`, `"type":["array","null"]`, `"type":"object"`, `"type":["string","boolean"]`,
			`"const":`+testkit.RandomData(random, 1), `"enum":[`+testkit.RandomData(random, 1)+","+testkit.RandomData(random, 1)+"]", `"uniqueItems":true`, `"uniqueItems":true`,
			`"minimum":1`, `"maximum":2.5`, `"exclusiveMinimum":1`, `"exclusiveMaximum":2.5`, `"multipleOf":0.5`, `"multipleOf":2`, `"minLength":2`, `"maxLength":1`,
			`"pattern":"^a"`, `"pattern":"^\\pL{2,9}$"`, `"format":"date"`, `"format":"regex"`, `"minItems":2`, `"maxItems":1`, `"minProperties":2`, `"maxProperties":1`,
			`"required":["a"]`, `"dependentRequired":{"a":["b"]}`, `"dependencies":{"b":["a"]}`, `"unevaluatedItems":false`, `"unevaluatedProperties":false`)
	}
	return "{" + testkit.Several(random, 1, 3, keyword) + "}"
}

func validateNow(s *jsonschema.Schema, data any) (steps int, err error) {
	m := meter.New(func() time.Time { return time.Time{} }, nil)
	err = Check(&m, s, data, "input")
	return m.Steps, err
}

func TestValidationHasTheVerdictsOfTheLibrary(t *testing.T) {
	t.Parallel()
	verdicts := map[bool]int{}
	for seed := range uint64(1000) {
		random := rand.New(rand.NewPCG(seed, 0))
		draft := testkit.Pick(random, "http://json-schema.org/draft-04", "http://json-schema.org/draft-06", "http://json-schema.org/draft-07",
			"https://json-schema.org/draft/2019-09", "https://json-schema.org/draft/2020-12", "https://json-schema.org/draft/2020-12")
		text := fmt.Sprintf(`{"$schema":"%s/schema","definitions":{"d":%s},%s`, draft, randomSchema(random, 1, false), randomSchema(random, 2, true)[1:])
		document, _ := values.Decode([]byte(text))
		library := jsonschema.NewCompiler()
		if err := library.AddResource("urn:schema", document); err != nil {
			t.Fatal(err)
		}
		theirs, refused := library.Compile("urn:schema")
		ours, err := new(Compiler).Compile(new(meter.Loading), document)
		if (err == nil) != (refused == nil) {
			t.Fatalf("%s: got %v, want %v", text, err, refused)
		}
		for i := 0; i < 40 && err == nil; i++ {
			input := testkit.RandomData(random, 2)
			data, _ := values.Decode([]byte(input))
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

func TestEachKeywordIsCharged(t *testing.T) {
	t.Parallel()
	const n = 20_000
	numbers, members := make([]any, n), map[string]any{}
	for i := range n {
		numbers[i], members[fmt.Sprint(i)] = i, i
	}
	text, all := strings.Repeat("a", 128*n), string(values.Encode(numbers[:5000]))
	for schema, data := range map[string]any{
		`{"uniqueItems":true}`: numbers, `{"contains":false}`: numbers, `{"unevaluatedItems":true}`: numbers, `{"items":{"enum":` + all + `}}`: numbers[4900:5000],
		`{"properties":{}}`: members, `{"propertyNames":true}`: members, `{"unevaluatedProperties":true}`: members,
		`{"maxLength":1}`: text, `{"pattern":"bc[de]"}`: text[:32*n], `{"$schema":"http://json-schema.org/draft-07/schema","format":"uri"}`: text,
		`{"items":{"multipleOf":1e-9999}}`: numbers[:200],
	} {
		document, _ := values.Decode([]byte(schema))
		s, err := new(Compiler).Compile(new(meter.Loading), document)
		if err != nil {
			t.Fatal(err)
		}
		if steps, _ := validateNow(s, data); steps < n/4 {
			t.Errorf("%.80s: got %d steps, want %d at least", schema, steps, n/4)
		}
	}
}
