package workflow

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/itchyny/gojq"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/testkit"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// orders returns JSON of at least the given size that holds a list of n small records.
func orders(bytes int) (text string, n int) {
	var all strings.Builder
	for ; all.Len() < bytes; n++ {
		fmt.Fprintf(&all, `,{"id":%d,"sku":"A-%05d","qty":%d,"status":%q}`, n, n*7919%5000, n%4, []string{"open", "paid", "sent"}[n%3])
	}
	return `{"items":[` + all.String()[1:] + "]}", n
}

// byGojq evaluates an expression with plain gojq, without our rewriting.
func byGojq(t *testing.T, expression, input string) (string, error) {
	t.Helper()
	query, err := gojq.Parse(expression)
	if err != nil {
		t.Fatalf("%s: %v", expression, err)
	}
	data, _ := values.Decode([]byte(input))
	result, _ := query.Run(data).Next()
	if err, failed := result.(error); failed {
		return "", err
	}
	return string(values.Encode(result)), nil
}

func sameAsGojq(t *testing.T, expression, input string) {
	t.Helper()
	want, err := byGojq(t, expression, input)
	if step, _ := new(world).start(setting(t, expression), input); string(step.Output) != want || err != nil && step.Fault.Type == faults.LimitType {
		t.Errorf("%s on %.100s:\n got %.300s\nwant %.300s (error: %v)", expression, input, describe(step), want, err)
	}
}

func TestEverydayExpressionsWorkOnAMebibyte(t *testing.T) {
	if testing.Short() {
		t.Skip("it computes for some seconds")
	}
	t.Parallel()
	records, _ := orders(1 << 20)
	const line, byID = "Dear  Ann, order 1042 of a lamp is on its way to ann@shop.example.\n", `.items | map({(.id | tostring): .}) | add`
	text, numbers := strconv.Quote(strings.Repeat(line, 1+1<<20/len(line))), "["+each(166_000, "#")+"]"
	// Where plain gojq would take minutes, the field "like" holds a faster, equivalent expression that computes the expected result.
	for _, c := range []struct{ input, expression, like string }{
		{records, `.items | map(select(.status == "open" and .qty > 0)) | length`, ""},
		{records, `.items | map({id, total: (.qty * 2.5), label: "\(.sku) x \(.qty)"})`, ""},
		{records, `.items | map(. + {seen: true} | del(.sku))`, ""},
		{records, `[.items[].qty] | add / length`, ""},
		{records, `.items | sort_by(.sku, -.qty) | reverse | .[:10]`, ""},
		{records, `.items | group_by(.sku) | map({sku: .[0].sku, qty: (map(.qty) | add)})`, ""},
		{records, `.items | [(unique_by(.sku) | length), min_by(.sku), max_by(.qty), any(.qty > 3), all(.id >= 0)]`, ""},
		{records, `.items | unique | length`, ""},
		{records, `reduce .items[] as $i (0; . + $i.qty)`, ""},
		{records, `reduce .items[] as $i ([]; . + [$i.id])`, `[.items[].id]`},
		{records, `reduce .items[] as $i (""; . + $i.sku + ",")`, `[.items[].sku + ","] | add`},
		{records, `reduce .items[] as $i ({}; .[$i.id | tostring] = $i)`, byID},
		{records, `reduce .items[] as $i ({}; setpath(["\($i.id)"]; $i))`, byID},
		{records, `reduce .items[] as $i ({}; . + {"\($i.id)": $i})`, byID},
		{records, `reduce .items[] as $i ({}; .[$i.status] = (.[$i.status] // []) + [$i])`, `.items | group_by(.status) | map({(.[0].status): .}) | add`},
		{
			records, `reduce .items[] as $i ({}; if $i.qty >= 0 then .n += 1 | .by[$i.sku] += $i.qty end)`,
			`.items | {n: length, by: (group_by(.sku) | map({(.[0].sku): (map(.qty) | add)}) | add)}`,
		},
		{records, `[.items[].id * 2] as $ids | .items | map(select(.id | IN($ids[])))`, `.items | map(select(.id % 2 == 0))`},
		{records, `. as $all | .items | map(select(IN(.id - 5; $all.items[].id) | not))`, `.items[:5]`},
		{records, `[.items[].id * 2] as $ids | .items | map(select(.id as $id | $ids | index($id)))`, `.items | map(select(.id % 2 == 0))`},
		{records, `.items - .items[3:]`, `.items[:3]`},
		{records, `INDEX(.items[]; .id) as $by | .items | map($by[.id | tostring].sku)`, `[.items[].sku]`},
		{records, `.items | INDEX(.id) | with_entries(select(.value.qty > 1)) | keys | length`, `.items | map(select(.qty > 1)) | length`},
		{records, `[[.items[].id], [.items[].sku]] | transpose | flatten`, ""},
		{records, `(.items[] | select(.qty == 0)).status = "void" | .items[].qty += 1`, ""},
		{records, `del(.items[] | select(.status == "paid"))`, ""},
		{records, `walk(if type == "object" then with_entries(.key |= ascii_upcase) end)`, ""},
		{records, `[([.. | strings] | length), ([paths] | length)]`, ""},
		{records, `.items | map([.id, .sku, .qty] | @csv) | join("\n")`, ""},
		{records, `.items | map(select(.sku | test("^a-0[0-2]"; "i")) | .sku |= gsub("-0*"; "/"))`, ""},
		{records, `tojson | @base64 | @base64d | fromjson`, ""},
		{text, `gsub("\\s+"; " ")`, ""},
		{text, `gsub("(?<user>\\w+)@[\\w.]+"; "\(.user)@hidden")`, ""},
		{text, `[scan("[0-9]+") | tonumber] | add`, ""},
		{text, `split("\n") | map(select(contains("lamp")) | [splits(" +")][3])`, ""},
		{numbers, `map(. * 7919 % 10007) | unique | length`, ""},
	} {
		if c.like == "" {
			c.like = c.expression
		}
		want, err := byGojq(t, c.like, c.input)
		step, r := new(world).start(setting(t, c.expression), c.input)
		if got := describe(step); got != want || r.meter.Steps > meter.ExpressionSteps*3/4 {
			t.Errorf("%s: got %.200s in %d steps, want %.200s (error: %v)", c.expression, got, r.meter.Steps, want, err)
		}
	}
}

func TestAReduceInPlaceHasTheResultsOfGojq(t *testing.T) {
	t.Parallel()
	for seed := range uint64(800) {
		random := rand.New(rand.NewPCG(seed, 0))
		value := func() string {
			return testkit.Pick(random, "$x", "$x", ".", ".a", ".a.b", "[.a]", "{($x): .a}", "{($x): 1}", "{b: {}}", "$in", "$in.a", "null", "(1, .a)", "empty", "length",
				"[range(20), .a]", "(. as $s | $x | IN($s[]))", `(reduce ("p", "q") as $y (.; .a[$y] = $x))`)
		}
		var stage func() string
		stage = func() string {
			switch random.IntN(12) {
			case 0:
				return ". + " + value()
			case 1:
				return "if " + testkit.Pick(random, ".c", `$x == "b"`, "(true, false)") + " then " + stage() + " else " + stage() + " end"
			case 2:
				return "(" + value() + " as $v | " + stage() + " | .v = $v)"
			case 3:
				return testkit.Pick(random, `select($x != "c")`, "del(.c)", `setpath(["a", $x]; .a)`, "{a: ., c: .a}", "try (.t = $x | error) catch .", "(., .)")
			}
			return testkit.Pick(random, ".a", ".c", ".[$x]", ".a[$x]", ".a.b[$x]", ".d[$x]", ".l[0]", "(.c, .d)") + testkit.Pick(random, " = ", " = ", " |= ", " += ", " //= ") + value()
		}
		update := stage()
		for range random.IntN(3) {
			update += " | " + stage()
		}
		sameAsGojq(t, `. as $in | [reduce ("x", "b", "c") as $x (`+testkit.Pick(random, ".", "{}", "null", "(., {})")+"; "+update+"), .]", `{"a":{"b":{"k":1}}}`)
	}
}

func TestRandomExpressionsHaveTheResultsOfGojq(t *testing.T) {
	t.Parallel()
	forms := []string{
		"X | X", "X, X", "[X]", "[X, X]", "{a: X}", "{a: X, b: 1}.a", `{"k\(X)": X}`, `"<\(X)>"`, `@json "\(X)"`, "X + X", "X - X", "X * 2", "X % 2", "X == X", "X < 1", "X // X",
		"X?", "X[]?", "try X catch 0", "if X then X else X end", "X as $v | X", "def f: X; f, X", "P = X", "P |= X", "P += X", "P //= X", "del(P)", "[path(P)]",
		"reduce X as $v (X; X)", "reduce (1, 2) as $v (X; . + 1)", "reduce (1, 2) as $v (.; P = X)", "[foreach X as $v (0; X)]", "first(X)", "select(X)", "map(X)",
		"map_values(X)", "walk(X)", "with_entries(.value = X)", "sort_by(X)", "group_by(X)", "min_by(X)", "add(X)", "IN(X)", "IN($v[]? | X)", "index(X)", "INDEX(X)",
	}
	for seed := range uint64(1500) {
		random := rand.New(rand.NewPCG(seed, 0))
		expression := "X"
		for range 1 + random.IntN(5) {
			at := []int{strings.Index(expression, "(X"), strings.LastIndex(expression, " X")}[random.IntN(2)]
			expression = expression[:at+1] + strings.Replace(expression[at+1:], "X", "("+strings.Replace(testkit.Pick(random, forms...), "INDEX", "#", 1)+")", 1)
		}
		for strings.ContainsAny(expression, "XP") {
			expression = strings.Replace(expression, "X", testkit.Pick(random, "(.)", "(.)", ".a", ".l", "$v", "(1)", `"a"`, "null", "[]", "{}", "empty", "length", ".l[]"), 1)
			expression = strings.Replace(expression, "P", testkit.Pick(random, ".a", ".a.b", ".l[]", ".l[1:]", ".l[length - 1]", `.["\(.n)"]`, `(.[] | select(. == 1))`, `(.. | numbers)`), 1)
		}
		sameAsGojq(t, ".l as $v | ["+strings.ReplaceAll(expression, "#", "INDEX")+"]", `{"a":{"b":2},"l":[3,1,2],"n":1}`)
	}
	sameAsGojq(t, "reduce range(3) as $i (.; . + 1)", "0") // a reduce that needs no metering must work too
}

func TestFunctionsForLongListsHaveTheResultsOfGojq(t *testing.T) {
	t.Parallel()
	input := `[1,1.0,"1",1e0,-0.0,0,null,false,[],{},[1],[1.0],{"a":1},{"a":1.0},0.1,9007199254740993,9007199254740992.0,1e30,` + each(9, "#.5") + "]"
	for _, expression := range []string{
		`sort, unique, group_by(type), unique_by(type), sort_by(type, tojson), (map(tojson) | sort_by(empty))`, `[] | sort, unique, group_by(.)`, `{} | sort_by(.)`, `1 | sort`,
		`. as $l | (.[], 7, 9007199254740992, infinite - infinite) as $x | ($x | IN($l[]), IN($l[3:][])), ($l | index($x)), IN($x, 8; $l[])`,
		`. - .[2:], . - [1], . - ., [] - .`, `. - 1`, `. as $l | 1 | IN($l[] | . + 0)`, `. as $l | 7 | IN($l[] | . + 0)`, `. as $l | (0, 1, 5) | IN($l[.])`,
		`(., [7], "7") as $l | 7 | IN($l[]?)`, `. as $l | (1, 2) as $n | 2 | IN($l[:2][] | . * $n)`, `IN(.[0]; .[1], 5), IN(7; .[]), IN(empty; 1)`,
		`def IN(f): 5; . as $l | IN($l[])`, `INDEX(type), INDEX(.[]; 1, .), INDEX(empty; .)`, `[., [1]] | transpose`,
		`(. + [1] + [2]) as $a | ($a + [3]) as $b | $a + [4], $b, $a, $b[:20] + [5], $b + $b, ($b | .[40] = 1), $b + [6]`,
		`("x" * 300 + "a" + "b") as $a | ($a + "c") as $b | $a + "d", $b, $a, $b[:290] + "e", $b + $b`,
		`def tostring: "<" + tojson + ">"; "\(1, 2) \("a", "b")", {"k\(1)": @json "\(.[2])"}`, `[1, (2, 3)], [[1], {a: [-1]}], {a: {b: .[0]}}.a?`,
	} {
		sameAsGojq(t, "["+expression+"]", input)
	}
}

func TestSearchesHaveTheResultsOfGojq(t *testing.T) {
	t.Parallel()
	for _, pattern := range []string{``, `a`, `a*`, `a*?`, `^a`, `(?m)^.`, `$`, `\b`, `\Ba`, `é|b`, `(a)|(?<x>b)`, `(?<x>a)?(?<x>b)?`, `.`, `\Qa.`, `a*b|a`, `\s+`} {
		for _, flags := range []string{"null", `"g"`, `"gim"`} {
			sameAsGojq(t, strings.NewReplacer("P", strconv.Quote(pattern), "F", flags).Replace(`[(.[], ("YcNhqWI=" | @base64d)) | [test(P; F), match(P; F), capture(P; F),
				scan(P; F), split(P; F), splits(P), sub(P; "<\(.x)>"; F), gsub(P; "1", "2"), gsub(P; .x // empty), sub(P; null)] | tojson]`), `["", "aab A.é\néab ba."]`)
		}
	}
	for _, expression := range []string{`1 | test("a")`, `"a" | test(null)`, `"a" | sub("a"; 1)`, `"b" * 9000 + "éa" | match("(a)$")`} {
		sameAsGojq(t, "try ("+expression+") catch .", "null")
	}
}

func TestAMissingFlagIsNamedAtLoad(t *testing.T) {
	t.Parallel()
	if _, err := Parse([]byte(header + `do: [a: {set: 'gsub("a b"; ""; "ix")'}]`)); !strings.Contains(fmt.Sprint(err), "gsub: the flag 'x' is not supported") {
		t.Errorf("got %v, want the flag", err)
	}
	if _, err := Compile(strings.Replace(setting(t, `test("a"; "gim")`).Text, "gim", "x", 1)); err != nil {
		t.Errorf("a run that was stored with such a flag cannot go on: %v", err)
	}
}

func TestARoundCostsWhatItChanges(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		round, result string
		bytes, steps  int // size of the input, and steps allowed per iteration
	}{
		{`set: '. + {n: (.n + 1)}'`, ".n", 1 << 20, 300},
		{`set: {n: '${ .n + 1 }', all: '${ $workflow.input }'}`, ".n", 1 << 20, 300},
		{`set: '.ids += [$item.id]'`, ".ids | length", 1 << 20, 2000},
		{`set: $item, export: {as: '$context + {seen: ($context.seen + [.])}'}`, "$context.seen | length", 1 << 20, 2000},
		// These cases copy the changed list or object (shallowly) in every iteration, so they get a smaller input.
		{`set: '.items[$index].done = true'`, ".items | map(select(.done)) | length", 100 << 10, 1000},
		{`set: '.by[$item.id | tostring] = $item'`, ".by | length", 100 << 10, 2000},
	} {
		input, n := orders(c.bytes)
		step, r := new(world).start(mustParse(t, header+"output: {as: '"+c.result+"'}\ndo: [a: {for: {in: .items}, do: [b: {"+c.round+"}]}]"), input)
		if describe(step) != strconv.Itoa(n) || r.meter.Steps/n > c.steps {
			t.Errorf("%s: got %.200s with %d steps a round, want %d with %d", c.round, describe(step), r.meter.Steps/n, n, c.steps)
		}
	}
}

func TestTheLedgerAgreesWithMeasuring(t *testing.T) {
	t.Parallel()
	input, _ := orders(4 << 10)
	for seed := range uint64(30) {
		random := rand.New(rand.NewPCG(seed, 0))
		tasks := "first: {set: '.by = INDEX(.items[]; .id)'}"
		for i := range 20 {
			tasks += fmt.Sprintf(", s%d: {set: '%s'}, w%[1]d: {wait: PT1S}", i, testkit.Pick(random, `.items += [.by]`, `.items[3] = "x" * 2000`, `.items |= .[1:]`, `.items[5] = .items[:9]`,
				`.by["k\(now)"] = [1]`, `.by["7"].sku += "x"`, `.by |= (del(.[keys[0]]) | .["n\(now)"] = 1)`, `.copy = .items`, `.items |= reverse`))
		}
		r, _ := mustParse(t, header+"do: ["+tasks+"]").Start("run", Message{Data: []byte(input)})
		for step := advance(r); step.Output == nil; step = r.Advance(func() time.Time { return step.Wake }) {
			if step.Fault != nil {
				t.Fatal(step.Fault)
			}
			if v := r.state.Root.Children[0].Raw; v.size != new(values.Measure(v.data, MaxSaved)).Size() {
				t.Fatalf("seed %d: got a size of %d at %s, want %+v", seed, v.size, step.Tasks, values.Measure(v.data, MaxSaved))
			}
		}
	}
}

func TestASharedValueCountsOnce(t *testing.T) {
	if testing.Short() {
		t.Skip("it computes for some seconds")
	}
	t.Parallel()
	const sweep = "a: {metadata: {sidestep.dev/parallel: 8}, for: {in: .items}, do: [b: {if: '$index % 5000 == 0', wait: PT1S}]}"
	input, n := orders(1 << 20)
	for tasks, want := range map[string]string{
		sweep + ", c: {set: '{all: .}'}, d: {wait: PT1S}, e: {set: '.all[-1].items | length'}":                             strconv.Itoa(n),
		"a: {fork: {branches: [" + each(8, "b#: {input: {from: '.n = #'}, wait: PT1S}") + "]}}, c: {set: 'map(.n) | add'}": "28",
		each(5, "a#: {set: '.l# = (.items | map(select(.id >= #)))'}, b#: {wait: PT1S}") + ", c: {set: '.l4[0].id'}":       "4",

		sweep:                                   "the output is larger than 4 MiB",
		sweep + ", c: {" + post("/", ".") + "}": "the call is larger than 4 MiB",
		sweep + ", c: {set: '1', input: {schema: {document: {uniqueItems: true}}}}":            "the input is larger than 16 MiB",
		"a: {fork: {branches: [" + each(8, "b#: {"+post("/", ".")+"}") + "]}}":                 "the data of the run is larger than 4 MiB",
		"a: {metadata: {sidestep.dev/parallel: 8}, for: {in: .items}, do: [b: {set: tojson}]}": "the data of the run is larger than 4 MiB",
	} {
		for _, saves := range []bool{false, true} {
			if saves && strings.Contains(want, "larger") {
				continue
			}
			step, r := (&world{saves: saves}).start(mustParse(t, header+"do: ["+tasks+"]"), input)
			if got := describe(step); got != want && (step.Fault == nil || !strings.HasPrefix(step.Fault.Detail, want)) {
				t.Errorf("%s, with saves %t: got %.200s, want %s", tasks, saves, got, want)
			}
			if saved := len(r.Save()); saved > 4*MaxData || r.Memory() > 128<<20 {
				t.Errorf("%s: it is saved as %d KiB, and takes %d", tasks, saved>>10, r.Memory()>>10)
			}
		}
	}
}

func TestEarlierReleasesCanReadEachRunThatTheyWouldAllow(t *testing.T) {
	t.Parallel()
	input, _ := orders(200 << 10)
	for copies, format := range map[int]int{3: plainFormat, 30: foldedFormat} {
		r, _ := mustParse(t, header+"do: [a: {set: '["+each(copies, ".")+"]'}, b: {wait: PT1S}]").Start("run", Message{Data: []byte(input)})
		advance(r)
		var s struct {
			Format int
			Values []json.RawMessage
		}
		if err := json.Unmarshal(r.Save(), &s); err != nil || s.Format != format || format == plainFormat && len(s.Values[2]) < copies*len(input) {
			t.Errorf("%d copies: got the format %d and the error %v, want %d", copies, s.Format, err, format)
		}
	}
}
