package main

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
)

// This file generates workflows, inputs and OpenAPI documents that are short but expensive to run. The output depends only on the
// seed. Most of it is within the documented limits, and some exceeds them.

// costlyGenerator generates random workflows and inputs that are expensive to run. It is not safe for concurrent use.
type costlyGenerator struct{ *rand.Rand }

func newCostlyGenerator(seed uint64) costlyGenerator {
	return costlyGenerator{rand.New(rand.NewPCG(seed, 0))}
}

func oneOf[T any](g costlyGenerator, choices ...T) T { return choices[g.IntN(len(choices))] }

// made calls one of makers at random.
func (g costlyGenerator) made(makers ...func() string) string { return oneOf(g, makers...)() }

// upTo returns a number from 1 to the given limit. Half of the results are near the limit, and the rest are of any magnitude.
func (g costlyGenerator) upTo(limit int) int {
	if limit = max(limit, 1); g.IntN(2) == 0 {
		return limit - g.IntN(limit/2+1)
	}
	return int(math.Pow(float64(limit), g.Float64()))
}

// valueRow joins n copies of text with commas, and replaces '#' with each copy's number.
func valueRow(n int, text string) string {
	var all strings.Builder
	for i := range n {
		if i > 0 {
			all.WriteByte(',')
		}
		all.WriteString(strings.ReplaceAll(text, "#", strconv.Itoa(i)))
	}
	return all.String()
}

// filling returns a random number of comma-separated copies of text, up to the given total size in bytes.
func (g costlyGenerator) filling(bytes int, text string) string {
	return valueRow(g.upTo(bytes/(len(text)+1+4*strings.Count(text, "#"))), text)
}

func nestedValue(n int, before, inner, after string) string {
	return strings.Repeat(before, n) + inner + strings.Repeat(after, n)
}

func quoted(text string) string {
	q, _ := json.Marshal(text) // marshalling a string cannot fail
	return string(q)
}

// Data returns JSON of up to roughly the given size.
func (g costlyGenerator) Data(bytes int) string {
	item := g.made(
		func() string {
			return oneOf(g, "0", "#", "{}", "[]", `""`, `"#"`, "null", "1e9999", "#.5e-300", `{"a":#,"b":"x"}`)
		},
		func() string { return nestedValue(g.upTo(120), `{"":`, "0", "}") },
		func() string { return nestedValue(g.upTo(120), "[", "#", "]") },
		func() string { return "1" + strings.Repeat("7", g.upTo(120)) + "#" },
		func() string { return "{" + valueRow(g.upTo(20), `"#":0`) + "}" },
		func() string {
			return quoted(strings.Repeat(oneOf(g, "a", "\x01", "é", `\pL`, "a,", "/"), g.upTo(bytes/8)))
		},
	)
	return g.made(
		func() string { return strings.ReplaceAll(item, "#", "1") },
		func() string { return "[" + g.filling(bytes, item) + "]" },
		func() string { return "[" + g.filling(bytes, item) + "]" },
		func() string { return "{" + g.filling(bytes, `"#":`+item) + "}" },
		func() string {
			return `{"` + strings.Repeat("k", g.upTo(bytes/2)) + `":[` + g.filling(bytes/2, item) + "]}"
		},
		func() string { return "[" + signs(g.upTo(bytes/40)) + "]" },
	)
}

// signs returns n lists that differ only in the signs of their items.
func signs(n int) string {
	lists, digits := make([]string, n), strings.NewReplacer("0", "1,", "1", "-1,")
	for i := range lists {
		lists[i] = "[" + digits.Replace(fmt.Sprintf("%016b", i)) + "0]"
	}
	return strings.Join(lists, ",")
}

// Pattern returns a regular expression.
func (g costlyGenerator) Pattern() string {
	part := oneOf(g, "a", "a?", "(a?)", `\pL`, "[a-z]*", "(?:a|ab)", ".", `[B-\x{1E942}]`, `\b`, "(a*)*")
	return oneOf(g, "", "", "^", "(?i)") + g.made(
		func() string { return strings.Repeat(part, g.upTo(oneOf(g, 10, 300, 3000))) },
		func() string {
			return fmt.Sprintf("(?:%s){%d,1000}", strings.Repeat(part, g.upTo(oneOf(g, 3, 30, 1000))), g.IntN(1000))
		},
	) + oneOf(g, "", "$", "b")
}

// Schema returns a JSON Schema.
func (g costlyGenerator) Schema() string {
	inner, definitions := g.subschema(2, ""), `"d0":`+g.subschema(1, "")
	last := g.IntN(4)
	for i := range last {
		definitions += fmt.Sprintf(`,"d%d":{%s:[%s]}`, i+1, oneOf(g, `"allOf"`, `"anyOf"`, `"oneOf"`), valueRow(g.upTo(8), fmt.Sprintf(`{"$ref":"X/definitions/d%d"}`, i)))
	}
	if g.IntN(2) == 0 {
		inner = g.subschema(2, fmt.Sprintf(`{"$ref":"X/definitions/d%d"}`, last))
	}
	draft := oneOf(g, "http://json-schema.org/draft-07", "https://json-schema.org/draft/2019-09", "https://json-schema.org/draft/2020-12")
	return strings.ReplaceAll(fmt.Sprintf(`{"$schema":"%s/schema","definitions":{%s},"allOf":[%s]}`, draft, definitions, inner), `"X/`, `"#/`)
}

// subschema returns a schema nested to the given depth. leaf, unless empty, is the innermost schema.
func (g costlyGenerator) subschema(depth int, leaf string) string {
	if depth == 0 && leaf != "" {
		return leaf
	}
	if depth == 0 {
		return "{" + g.made(
			func() string {
				return oneOf(g, `"type":"string"`, `"type":"integer"`, `"uniqueItems":true`, `"multipleOf":1e-300`, `"maximum":0`, `"minLength":9`,
					`"additionalProperties":false`, `"unevaluatedProperties":false`, `"format":"regex"`, `"format":"json-pointer"`, `"format":"uri-template"`)
			},
			func() string { return `"uniqueItems":true` },
			func() string { return `"pattern":` + quoted(g.Pattern()) },
			func() string { return `"patternProperties":{? ` + quoted(g.Pattern()) + " : true}" },
			func() string { return `"enum":[` + g.Data(8000) + "," + valueRow(g.upTo(2000), "#.25") + "]" },
			func() string { return `"const":` + g.Data(8000) },
			func() string { return `"required":[` + valueRow(g.upTo(1000), `"#"`) + "]" },
		) + "}"
	}
	inner := g.subschema(depth-1, leaf)
	return g.made(
		func() string { return inner },
		func() string { return `{"items":` + inner + `,"additionalProperties":` + inner + "}" },
		func() string {
			return "{" + oneOf(g, `"not":`, `"contains":`, `"propertyNames":`, `"unevaluatedItems":`) + inner + "}"
		},
		func() string {
			return "{" + oneOf(g, `"allOf":[`, `"anyOf":[`, `"oneOf":[`) + g.filling(10_000, inner) + "]}"
		},
	)
}

// Expression returns a jq expression.
func (g costlyGenerator) Expression() string {
	stages := []string{g.source()}
	for range g.IntN(3) {
		stages = append(stages, g.stage())
	}
	return "(" + strings.Join(stages, ") | (") + ")"
}

func (g costlyGenerator) source() string {
	return g.made(
		func() string { return "." },
		func() string { return "." },
		func() string {
			return fmt.Sprintf("%s * %d", oneOf(g, `"a"`, `"a,"`, `"\u0001"`, `"[{\"\":0}],"`), g.upTo(oneOf(g, 1_000_000, 30_000_000)))
		},
		func() string {
			return fmt.Sprintf("[range(%d) | %s]", g.upTo(100_000), oneOf(g, ".", "tostring", "{a: .}", "[[.]]", "1"+strings.Repeat("7", 100)))
		},
		func() string {
			depth := g.upTo(100)
			return fmt.Sprintf("[range(%d) | %s]", g.upTo(300_000/depth), nestedValue(depth, "{a:", ".", "}"))
		},
		func() string {
			return fmt.Sprintf("reduce range(%d) as $i (%s; %s)", g.upTo(oneOf(g, 18, 60)), oneOf(g, ".", `"a"`, "[1]", "1"+strings.Repeat("7", 100)),
				oneOf(g, "[., .]", "{a: ., b: .}", ". + .", "tojson", ". * ."))
		},
		func() string {
			return oneOf(g, "def f: [f]; f", "def f: (f, 1); f", "def f: try f catch f; f", "null | [path(recurse(.a; true))]", "[repeat({a: .})]",
				"def f: f | . as ["+valueRow(g.upTo(1500), "$a#")+"] | 1; f", "null | pick(.[range(1e5)])", "last(recurse({a: .}))",
				"last(repeat(1))", `reduce range(1e9) as $i ({}; .["\($i)"].a += [$i])`, "reduce range(1e9) as $i ([]; . + [{$i}])", "INDEX(range(1e9); .)")
		},
	)
}

func (g costlyGenerator) stage() string {
	return g.made(
		func() string {
			return oneOf(g, "tojson", "tojson | fromjson", "tostring | explode", `tostring | split(",")`, "@base64", "@uri", "tostring | ascii_upcase",
				"tostring | .[:1]", "tostring | [indices(\"a\")]", "tostring | strftime(.)", `tostring | strptime(.)`, "tostring | ltrimstr(.)")
		},
		func() string {
			return "try (" + oneOf(g, "sort", "unique", "group_by(.)", "flatten", "add", "reverse", ".[:1]", ". - .", "contains(.)", `join("")`, "[paths]",
				"[tostream]", "to_entries", "map_values(empty)", "walk([.])", "map([., .])", ".[] |= [.]", "del(.[])", "[.[] | . * .]", "[limit(9; .[])]",
				". as $all | map($all)", ". as $all | map($all | length)", ". as $all | map($all == .)", "error", "[..]", "min_by(tojson)",
				"transpose", "[., .] | transpose", "INDEX(.)", ". as $all | map(IN($all[]))", "reduce .[] as $x ({}; .[$x | tojson] = .)") + ") catch ."
		},
		func() string {
			return "tostring | [" + fmt.Sprintf(oneOf(g, "test(%s)", `match(%s; "g")`, "capture(%s)", `gsub(%s; "aa")`, "splits(%s)"), quoted(g.Pattern())) + "]"
		},
	)
}

// Document returns an OpenAPI document with the operation "call".
func (g costlyGenerator) Document() string {
	const head = "openapi: 3.0.0\npaths: {/answer: {get: {operationId: call}}}\n"
	return g.made(
		func() string {
			return `{"paths":{"/answer":{"get":{"operationId":"call"}}},"more":` + g.Data(4<<20) + "}"
		},
		func() string {
			return head + "more: [" + g.filling(4<<20, oneOf(g, "0", "{a}", "[]", "{a: {b: {c}}}", "? ")) + "]"
		},
		func() string { return head + "more:\n" + strings.Repeat("- a: {}\n", g.upTo(500_000)) },
		func() string {
			text := head + "a0: &a0 " + nestedValue(g.upTo(100), "{a: ", "0", "}") + "\n"
			for i := range g.upTo(6) {
				text += fmt.Sprintf("a%d: &a%[1]d [%s]\n", i+1, valueRow(g.upTo(15), fmt.Sprint("*a", i)))
			}
			return text
		},
		func() string {
			return head + "a: &a {" + valueRow(g.upTo(5000), "k#: 0") + "}\nb: [" + valueRow(g.upTo(5000), "{<<: *a}") + "]"
		},
		func() string {
			return fmt.Sprintf(`{"p":{"name":"%s","in":"header"},"paths":{"/answer":{"get":{"operationId":"call","parameters":[%s]}}}}`,
				oneOf(g, "all", strings.Repeat("n", g.upTo(1<<20))), strings.ReplaceAll(valueRow(g.upTo(100_000), `{"$ref":"X/p"}`), "X", "#"))
		},
	)
}

// Workflow returns the fields of a workflow other than "document". Its calls go to a server with these paths:
//
//	/slow             answers after a moment      /answer?seed=N    answers with Data
//	/document?seed=N  answers with a Document
func (g costlyGenerator) Workflow(server string) string {
	text := "do: [" + g.tasks(server, 2) + "]\n"
	if g.IntN(3) == 0 {
		text += "input: {schema: {document: " + g.Schema() + "}}\n"
	}
	return text
}

func (g costlyGenerator) tasks(server string, depth int) string {
	tasks := make([]string, 1+g.IntN(3))
	for i := range tasks {
		tasks[i] = fmt.Sprintf("t%d: {%s}", i, g.task(server, depth))
	}
	return strings.Join(tasks, ", ")
}

func (g costlyGenerator) task(server string, depth int) string {
	expression := func() string { return quoted("${ " + g.Expression() + " }") }
	seeded := func(path string) string { // returns a URL expression whose seed depends on the run's id
		return quoted(fmt.Sprintf(`${ "%s%s?seed=\(%d + ($workflow.id | explode | add) %% 8)" }`, server, path, g.Uint32()))
	}
	kinds := []func() string{
		func() string { return "set: " + expression() },
		func() string { return "set: " + expression() + ", export: {as: " + expression() + "}" },
		func() string { return "set: '.', output: {schema: {document: " + g.Schema() + "}}" },
		func() string {
			return "set: [" + valueRow(g.upTo(3000), "'${ "+oneOf(g, ".a#?", "{} | .a# += 1", "[#] | map(. + 1) | sort", `"a" | test("a{900}#")`)+" }'") + "]"
		},
		func() string {
			return "call: http, with: {method: get, endpoint: '" + server + "slow'}, output: {as: $input}"
		},
		func() string {
			return "call: http, with: {method: post, endpoint: '" + server + "slow', body: " + expression() + "}"
		},
		func() string { return "call: http, with: {method: get, endpoint: " + seeded("answer") + "}" },
		func() string {
			return "call: openapi, with: {operationId: call, document: {endpoint: " + seeded("document") + "}" + oneOf(g, "", ", parameters: {all: '${ . }'}") + "}"
		},
		func() string { return "wait: PT1.1S" }, // long enough for the run to be stored
	}
	if depth > 0 {
		kinds = append(kinds,
			func() string {
				return fmt.Sprintf("metadata: {sidestep.dev/parallel: %d}, for: {in: '[range(%d)]'}, do: [%s]", 4+g.upTo(60), g.upTo(16), g.tasks(server, 0))
			},
			func() string {
				return fmt.Sprintf("%sfor: {in: '[range(%d)]'}, do: [round: {set: '%s'}]", oneOf(g, "", "metadata: {sidestep.dev/parallel: 8}, "), g.upTo(20_000),
					oneOf(g, ".", "[., $item]", "(arrays // [.]) + [$workflow.input]", "(arrays // [.]) | .[$item] = {$item}", "try .[1:] catch 1"))
			},
			func() string { return "fork: {branches: [" + g.tasks(server, depth-1) + "]}" },
			func() string { return "try: [" + g.tasks(server, depth-1) + "], catch: {}" },
		)
	}
	return g.made(kinds...)
}
