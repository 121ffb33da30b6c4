package workflow

import (
	"net/url"
	"strconv"
	"strings"
	"testing"

	"github.com/itchyny/gojq"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

func setting(t *testing.T, expression string) *Program {
	t.Helper()
	return mustParse(t, header+"do: [a: {set: "+strconv.Quote(expression)+"}]")
}

func TestRewritingKeepsTheMeaningOfExpressions(t *testing.T) {
	t.Parallel()
	const input = `{"a":[{"n":3,"s":"x,y"},{"n":1,"s":"z"},{"n":3}],"o":{"k":{"l":[1,2]}},"key":"o","i":1}`
	for _, expression := range []string{
		`(1,2) + (10,20)`, `1 - 2 - 3 * 4 / 8 % 2`, `-.i + 1`, `.a[].n`, `.a[].s?`, `.key[]?`, `.o[][][.i]`, `.a[.i].n`, `.[.key].k`, `.a[1:][].n`,
		`.a[].n |= . + 1`, `.a[].n += (1,2)`, `.o.x.y = .i`, `.o.z //= 3`, `.a[0:1] = [0]`, `(.a[] | select(.n == 3)) |= empty`, `.o * {k: {m: 1}}`,
		`del(.a[] | select(.n > 2))`, `path(.a[].n)`, `[paths]`, `[..] | length`, `pick(.o.k)`, `setpath(["p", 2]; 1)`, `getpath(["o","k"]) |= keys`,
		`.a | sort_by(.n, .s), group_by(.n), unique_by(.n), min_by(.n), (map(.n) | add, unique, join("-"), index(1), . - [3])`,
		`"\(.o) and \(.i)"`, `@uri "a/\(.a[0].s)"`, `.o | @json, @base64`, `.a[0].s | split(","), . / ",", test("X"; "i"), gsub("(?<c>[a-z])"; .c + .c), sub("x"; "")`,
		`reduce .a[] as {n: $n} (0; . + $n)`, `. as {(.key): $o} | {$o}`, `def f($x): $x + $x; def map(g): 1; f(2), map(3)`, `try error({a: 1}) catch .a`,
		`.o | with_entries(.key |= ascii_upcase), walk(if type == "number" then . * 2 end), (tojson | fromjson)`, `.i | IN(1, 2)`, `any(.a[]; .n < 2)`,
		`first(.a[]), limit(2; .a[].n), (0 | todate, strftime("%Y"))`, `.a | contains([{n: 1}])`, `def g: 1; g + g`,
	} {
		expression = "[" + expression + "]"
		query, err := gojq.Parse(expression)
		if err != nil {
			t.Fatal(err)
		}
		data, _ := values.Decode([]byte(input))
		want, _ := query.Run(data).Next()
		step, _ := new(world).start(setting(t, expression), input)
		if err, failed := want.(error); failed {
			want = nil
			if step.Fault != nil && strings.HasSuffix(step.Fault.Detail, err.Error()) {
				continue
			}
		}
		if describe(step) != string(values.Encode(want)) {
			t.Errorf("%s: got %s, want %s", expression, describe(step), values.Encode(want))
		}
	}
}

func TestDearExpressionsFaultTheirRun(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes long: each expression runs until its limit")
	}
	const doubled, long = `(reduce range(60) as $i (1; [., .]))`, `("1," * 30000 | split(","))`
	for _, expression := range []string{
		`"x" * 1e9`, `reduce range(40) as $i ("x"; . + .)`, `reduce range(40) as $i ("x"; "\(.)\(.)")`, `reduce range(40) as $i ([1]; [., .] | add)`,
		`reduce range(40) as $i ([1]; . += .)`, `reduce range(40) as $i (3; . * .)`, `reduce range(40) as $i ("\""; tojson)`,
		`null | .[400000000] = 1`, `null | setpath([400000000]; 1)`, `null | pick(.[400000000])`, `null | .[400000000] |= 1`,
		doubled, doubled + ` | tojson`, doubled + ` | . == .`, doubled + ` | flatten`, doubled + ` | sort`, doubled + ` | error`, doubled + ` | @csv`,
		doubled + ` as $x | [1, 2] | sort_by($x)`, doubled + ` as $x | $x | IN($x)`, doubled + ` | try contains(.) catch 1`,
		long + ` | contains(.)`, long + ` | join("x" * 100000)`, long + ` as $x | def f: $x[] | f; f`, `"a" * 100000 | gsub("a*b|a"; "")`,
		`("k" * 4e6) as $k | [$k + "a", $k + "b"] as $keys | {} | delpaths([range(20000) | [$keys[. % 2]]])`,
		`def f: 1 + f; f`, `reduce range(200) as $i (1; [.])`,
	} {
		step, _ := new(world).start(setting(t, expression), "")
		if step.Fault == nil || step.Fault.Type != faults.LimitType {
			t.Errorf("%s: got %.200s, want a limit", expression, describe(step))
		}
	}
}

func TestDearDataFaultsItsRun(t *testing.T) {
	t.Parallel()
	p := mustParse(t, header+"do: [a: {metadata: {sidestep.dev/parallel: 8}, for: {in: '[range(8)]'}, do: [b: {set: '\"x\" * 1e6'}, c: {wait: PT1S}]}]")
	const tooLarge = "the data of the run is larger than 4 MiB; the largest parts: the input of a/c (4.8 MiB in 5 rounds). " +
		`Shrink data with "output" on the task that makes it. Run fewer rounds at once. ` +
		"To pass data on unread, give the call that fetches it metadata: {sidestep.dev/keep: reference}" + redriveWarning
	for input, want := range map[string]string{
		"1":                      tooLarge,
		"1e999999":               "the input is nested more than 128 deep, or has a number of more than 128 digits",
		strings.Repeat(" ", 5e6): "the input is larger than 4 MiB; to pass it on unread, give the document metadata: {sidestep.dev/keep: reference}",
	} {
		if step, _ := new(world).start(p, input); step.Fault == nil || step.Fault.Detail != want {
			t.Errorf("%.20q: got %.200s, want %s", input, describe(step), want)
		}
	}
}

// Each round keeps a changed copy of the input's top level. The run then tidies its data again and again, and that must not put off the
// check of its size. A run that has grown beyond MaxSaved cannot be loaded again.
func TestARunThatIsTidiedStillStopsNearItsSizeLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("it computes for some seconds")
	}
	t.Parallel()
	for expression, input := range map[string]string{
		". + [1]":    "[" + each(22_000, "{"+each(14, `"#":0`)+"}") + "]",
		". + {a: 1}": "{" + each(20_000, `"`+strings.Repeat("k", 50)+`#":0`) + "}",
	} {
		p := mustParse(t, header+"do: [a: {metadata: {sidestep.dev/parallel: 8}, for: {in: '[range(475)]'}, do: [b: {set: '"+expression+"'}]}]")
		step, r := new(world).start(p, input)
		if want := "the data of the run is larger than 4 MiB"; step.Fault == nil || !strings.HasPrefix(step.Fault.Detail, want) {
			t.Errorf("%s: got %.200s, want %s", expression, describe(step), want)
		}
		if saved := len(r.Save()); saved > MaxSaved/2 {
			t.Errorf("%s: the run has grown to %d MiB", expression, saved>>20)
		}
	}
}

func TestAllowedHosts(t *testing.T) {
	t.Parallel()
	p := mustParse(t, header+`do:
- a: {call: http, with: {method: get, endpoint: "http://Written:81/{x}"}}
- b: {call: http, with: {method: get, endpoint: '${ "https://prefix/\(.x)" }'}}
- c: {call: http, with: {method: get, endpoint: '${ "https://part\(.x)" }'}}`)
	allowed := append(p.Hosts, "*.example.com")
	for address, want := range map[string]bool{
		"http://written:81": true, "http://written": false, "https://prefix": true, "https://part": false,
		"https://a.example.com": true, "https://a.example.com:8443": false, "https://badexample.com": false,
	} {
		if u, _ := url.Parse(address); Allows(allowed, u) != want {
			t.Errorf("%s: want %v with %q", address, want, allowed)
		}
	}
}
