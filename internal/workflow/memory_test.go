package workflow

import (
	"fmt"
	"net/url"
	"runtime"
	"runtime/metrics"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/testkit"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// The tests of this file are not parallel, as they count the memory of the process.

// kept returns the result of f, and the bytes that it holds.
func kept[T any](f func() T) (T, int) {
	heap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC() // the first GC does not free the contents of sync.Pools
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	before := heap()
	result := f()
	return result, heap() - before
}

// noise is the tolerance for unrelated changes in heap size.
const noise = 128 << 10

func each(n int, format string) string {
	parts := make([]string, n)
	for i := range parts {
		parts[i] = strings.ReplaceAll(format, "#", strconv.Itoa(i))
	}
	return strings.Join(parts, ",")
}

func advance(r *Run) Step { return r.Advance(func() time.Time { return epoch }) }

func TestARunTellsTheMemoryOfItsData(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector changes what is allocated")
	}
	p := mustParse(t, header+"do: [a: {wait: PT1S}]")
	for _, input := range []string{
		"[" + each(200, strings.Repeat(`{"":`, 100)+"0"+strings.Repeat("}", 100)) + "]", "[" + each(300, strings.Repeat("[", 100)+strings.Repeat("]", 100)) + "]",
		"[" + each(70_000, "#") + "]", "[" + each(20_000, "{}") + "]", "[" + each(10_000, "1"+strings.Repeat("0", 120)) + "]", "{" + each(30_000, `"#":null`) + "}",
		"[" + each(3000, "{"+each(9, `"#":"a\"\\"`)+"}") + "]", "[" + each(3000, "{"+each(15, `"name#":true`)+"}") + "]", "[" + each(100, `"`+strings.Repeat("x", 33_000)+`"`) + "]",
	} {
		text := []byte(input)
		r, takes := kept(func() *Run {
			r, err := p.Start("run", Message{Data: text})
			if err != nil {
				t.Fatal(err)
			}
			advance(r)
			return r
		})
		restored, err := Restore(r.Save(), Compile)
		if err != nil {
			t.Fatal(err)
		}
		for what, reported := range map[string]int{"text": MemoryOf(text), "saved run": MemoryOf(r.Save()), "run": r.Memory(), "restored run": restored.Memory()} {
			if reported < takes-noise || reported > 3*takes {
				t.Errorf("%.30s: the %s tells %d KiB, and it takes %d", input, what, reported>>10, takes>>10)
			}
		}
	}
}

func TestASmallValueKeepsNoLargeOneInMemory(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector changes what is allocated")
	}
	answer := []byte(`"` + strings.Repeat("x", 1<<20) + `"`)
	for _, round := range []string{
		`set: '("x" * 1e6)[:1]'`, `set: '[range(5000) | {a: .}][:1]'`, `set: '[range(5000) | 0] | unique'`, `set: '" " * 1e6 + "x" | trim'`,
		post("/", "1") + ", output: {as: '.[:1]'}", `try: [c: {raise: {error: {type: t, status: 400, title: '${ "x" * 1e6 }'}}}], catch: {do: [d: {set: $error}]}`,
	} {
		p := mustParse(t, header+"do: [a: {metadata: {sidestep.dev/parallel: 2}, for: {in: '[range(20)]'}, do: [b: {"+round+"}]}, z: {wait: PT1S}]")
		r, takes := kept(func() *Run {
			r, _ := p.Start("run", Message{})
			step := advance(r)
			for ; len(step.Effects) > 0; step = advance(r) {
				r.Deliver(step.Effects[0], Outcome{Status: 200, Message: Message{Data: answer}})
			}
			if step.Wake.IsZero() {
				t.Fatalf("%s: got %s, want a run that waits", round, describe(step))
			}
			return r
		})
		if takes > noise || r.Memory() > noise {
			t.Errorf("%s: the run takes %d KiB and tells %d, want next to nothing", round, takes>>10, r.Memory()>>10)
		}
	}
}

func TestAResponseKeepsNoRequestBodyInMemory(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector changes what is allocated")
	}
	p := mustParse(t, header+`do: [a: {input: {from: '"x" * 1e6'}, call: http, with: {method: post, endpoint: 'http://a/', body: '${ . }', `+
		`headers: {a: '${ .[:1] }'}, output: response}}, b: {wait: PT1S}]`)
	_, takes := kept(func() *Run {
		r, _ := p.Start("run", Message{})
		e := advance(r).Effects[0]
		r.Deliver(e, Outcome{Status: 200, Request: e.Request})
		if step := advance(r); step.Wake.IsZero() {
			t.Fatalf("got %s, want a run that waits", describe(step))
		}
		return r
	})
	if takes > noise {
		t.Errorf("the run takes %d KiB, want next to nothing", takes>>10)
	}
}

func TestDataThatARunHasReplacedCanBeFreed(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector changes what is allocated")
	}
	takes := func(rounds int) int {
		// The large input keeps the run from being tidied, which would free the replaced data in any case.
		p := mustParse(t, header+fmt.Sprintf(`do: [a: {for: {in: '[range(%d)]'}, `, rounds)+
			`do: [b: {set: '1', export: {as: '[range(5000) | {a: .}]'}}]}, c: {wait: PT1S}]`)
		_, takes := kept(func() *Run {
			r, err := p.Start("run", Message{Data: []byte("[" + each(40_000, `{"a":#}`) + "]")})
			if err != nil {
				t.Fatal(err)
			}
			if step := advance(r); step.Wake.IsZero() {
				t.Fatalf("got %s, want a run that waits", describe(step))
			}
			return r
		})
		return takes
	}
	if one, four := takes(1), takes(4); four > one+noise {
		t.Errorf("the run takes %d KiB after one round, and %d after four", one>>10, four>>10)
	}
}

// A copy doubles the memory of the largest runs while it is made, so tidying must skip data that retains nothing else.
func TestTidyingCopiesOnlyNewData(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector changes what is allocated")
	}
	const (
		waste = `{for: {in: '[range(8)]'}, do: [w: {set: '.', export: {as: '"x" * 3e7 | 1'}}]}`
		pause = "{wait: PT1S}"
	)
	nested := func(inner string) string { return strings.Repeat(`{"a":`, 50) + inner + strings.Repeat("}", 50) }
	list, made := "["+each(500, nested("#"))+"]", "'[range(500) | "+nested(".")+"]'"
	allocated := func(input, first string, restored bool) int {
		r, err := mustParse(t, header+"do: [a: {"+first+"}, b: "+pause+", c: "+waste+", d: "+pause+"]").Start("run", Message{Data: []byte(input)})
		if err != nil {
			t.Fatal(err)
		}
		step := advance(r)
		for _, e := range step.Effects {
			r.Deliver(e, Outcome{Status: 200, Message: Message{Data: []byte(list)}})
			step = advance(r)
		}
		if restored {
			if r, err = Restore(r.Save(), Compile); err != nil {
				t.Fatal(err)
			}
		}
		took := testkit.Allocated(func() { step = r.Advance(func() time.Time { return epoch.Add(time.Second) }) })
		if !step.Wake.Equal(epoch.Add(2 * time.Second)) {
			t.Fatalf("%.50s: got %.200s, want the second wait", first, describe(step))
		}
		return took
	}
	empty, oneCopy := allocated("1", "set: '.'", false), MemoryOf([]byte(list))
	for what, took := range map[string]int{
		"an input":                 allocated(list, "set: '.'", false),
		"an answer":                allocated("1", post("/", "1"), false),
		"a restored run":           allocated("1", "set: "+made, true),
		"a result that was tidied": allocated("1", "set: "+made+`, export: {as: '"x" * 3e7 | "y" * 3e7 | 1'}`, false),
	} {
		if took-empty > oneCopy*3/2 {
			t.Errorf("%s of %d KiB: tidying has allocated %d KiB for it", what, oneCopy>>10, (took-empty)>>10)
		}
	}
}

// While a task replaces a value, the run holds both versions. A copy of the two would take four times the run's memory.
func TestTidyingCopiesNoDataThatIsBeingReplaced(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector changes what is allocated")
	}
	nested := func(inner string) string { return strings.Repeat(`{"a":`, 50) + inner + strings.Repeat("}", 50) }
	// Each version fits into MaxData, but two of them do not.
	made := "'[range(1000) | [\"x\" * 2000, " + nested(".") + "]]'"
	oneCopy := MemoryOf([]byte("[" + each(1000, `["`+strings.Repeat("x", 2000)+`",`+nested("#")+"]") + "]"))
	for what, task := range map[string]string{
		"a context": "set: '1', export: {as: " + made + "}",
		"an output": "set: " + made,
	} {
		p := mustParse(t, header+"do: [a: {for: {in: '[range(8)]'}, do: [b: {"+task+"}]}, c: {wait: PT1S}]")
		r, err := p.Start("run", Message{})
		if err != nil {
			t.Fatal(err)
		}
		// An expression reads the clock every few steps, and tidying never does. So the most that is allocated between two readings is a copy.
		allocated := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
		metrics.Read(allocated)
		largest := 0
		step := r.Advance(func() time.Time {
			before := allocated[0].Value.Uint64()
			metrics.Read(allocated)
			largest = max(largest, int(allocated[0].Value.Uint64()-before))
			return epoch
		})
		if step.Wake.IsZero() {
			t.Fatalf("%s: got %.200s, want a run that waits", what, describe(step))
		}
		if largest < oneCopy/2 || largest > 2*oneCopy {
			t.Errorf("%s of %d KiB: tidying has allocated %d KiB at once, want one copy", what, oneCopy>>10, largest>>10)
		}
	}
}

func TestOnlyARunThatNeedsMuchMemoryWaitsAtTheGate(t *testing.T) {
	long := "1" + strings.Repeat("7", 100)
	for expression, waits := range map[string]bool{
		`[range(1000) | {a: .}]`: false, `[range(60000) | {a: {b: {c: .}}}] | 1`: true, `"x" * 4e7 | 1`: true,
		`reduce range(17) as $i ([` + long + `]; . + .)`: true,
	} {
		synctest.Test(t, func(t *testing.T) {
			r, _ := setting(t, expression).Start("run", Message{})
			r.Gate = make(Gate, 1)
			r.Gate <- struct{}{}
			ended := make(chan Step, 1)
			go func() { ended <- advance(r) }()
			if synctest.Wait(); (len(ended) == 0) != waits {
				t.Errorf("%.50s: want it to wait: %t", expression, waits)
			}
			<-r.Gate
			if synctest.Wait(); (<-ended).Fault != nil || len(r.Gate) > 0 {
				t.Errorf("%.50s: it has failed, or not left the gate", expression)
			}
		})
	}
}

func TestTooManyValuesAreRefusedUnread(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector changes what is allocated")
	}
	p := mustParse(t, header+"do: [a: {set: '1'}]")
	for n, want := range map[int]string{MaxData/values.NodeSize - 1: "", MaxData / values.NodeSize: "the input is larger than 4 MiB"} {
		text := []byte("[" + strings.Repeat("0,", n-1) + "0]")
		var err error
		took := testkit.Allocated(func() { _, err = p.Start("run", Message{Data: text}) })
		if want == "" && err != nil || want != "" && (!strings.Contains(fmt.Sprint(err), want) || took > 1<<20) {
			t.Errorf("%d numbers: got %v with %d KiB, want %q", n, err, took>>10, want)
		}
	}
}

func TestASecretIsHiddenAmongTooManyValues(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector changes what is allocated")
	}
	var m Mask
	m.add("hush")
	objects := strings.Repeat(`{"":{"":{}}},`, 250_000)
	body, want := []byte("["+objects+`"a\u0068ush"]`), "["+objects+`"a***"]`
	if took := testkit.Allocated(func() { body = m.Body(body) }); string(body) != want || took > 32<<20 {
		t.Errorf("got ...%s with %d MiB", body[len(body)-20:], took>>20)
	}
}

func TestExpressionsThatFillTheMemoryByInstructionsFaultTheirRun(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector changes what is allocated")
	}
	for _, expression := range []string{
		"def f: [f] | . as [" + each(2000, "$a#") + "] | 1; f", "null | [path(recurse(.a; true))]", "null | recurse(.a; true) |= 1", "null | del(recurse(.a; true))",
		`"[" + "{\"\":{\"\":{\"\":{\"\":0}}}}," * 60000 + "0]" | fromjson | 1`, `"b" * 2000 | [match("` + strings.Repeat("(a?)", 400) + `"; "g")]`,
	} {
		p := setting(t, expression)
		var step Step
		if took := testkit.Allocated(func() { step, _ = new(world).start(p, "") }); step.Fault == nil || step.Fault.Type != faults.LimitType || took > 200<<20 {
			t.Errorf("%.60s: got %.200s with %d MiB, want a limit", expression, describe(step), took>>20)
		}
	}
}

func TestAProgramTellsItsMemory(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector changes what is allocated")
	}
	set := func(n int, expression string) string {
		return header + "do: [a: {set: [" + each(n, "'${ "+expression+" }'") + "]}]"
	}
	for _, text := range []string{
		set(2000, ".a#"), set(1000, ".a + #"), set(300, ".a[#] |= sort_by(.b) | paths"), set(100, `"a#" | [scan("^\\pL{1,400}#$"), scan("^[a-z]{1,50}#$"; "i")]`),
		withSchema("{properties: {" + each(2000, "p#: {minimum: #}") + "}}"), withSchema("{properties: {" + each(100, `p#: {pattern: '^\pL{1,400}#$'}`) + "}}"),
		withSchema("{properties: {" + each(100, `p#: {pattern: '^\w{1,99}#$'}`) + "}}"), withSchema("{properties: {" + each(500, `p#: {pattern: '^#[a-z]+$'}`) + "}}"),
		header + "do: [a: {set: [" + each(5000, "{a: {b: '${ . }'}}") + "]}]",
	} {
		p, takes := kept(func() *Program {
			p := mustParse(t, text)
			new(world).start(p, "") // run once, because regular expressions are compiled on first use
			return p
		})
		if p.Memory() < takes-noise || p.Memory() > 5*takes {
			t.Errorf("%.70s: it tells %d KiB, and takes %d", text[len(header):], p.Memory()>>10, takes>>10)
		}
	}
}

func TestDearDefinitionsAreRefusedBeforeTheyAreCompiled(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector changes what is allocated")
	}
	const pattern, memory, steps = "the regular expression is too large", "more than 48 MiB", "steps to be read"
	repeated := "(?:" + strings.Repeat("a", 3000) + "){1000}"
	for _, c := range [][2]string{
		{withSchema("{pattern: '" + repeated + "'}"), pattern},
		{withSchema("{patternProperties: {? '" + repeated + "' : true}}"), pattern},
		{withSchema("{$defs: {unused: {pattern: '" + repeated + "'}}}"), pattern},
		{withSchema("{pattern: '" + strings.Repeat(`\pL`, 50_000) + "'}"), pattern},
		{withSchema("{pattern: '" + strings.Repeat(`(a?)`, 5000) + "'}"), pattern},
		{withSchema("{pattern: '(?i)" + strings.Repeat(`[B-\x{1E942}]`, 5000) + "'}"), steps},
		{header + `do: [a: {set: 'test("` + repeated + `")'}]`, pattern},
		{header + `do: [a: {set: [` + each(100, `'${ test("(?:#`+strings.Repeat("a", 80)+`){1000}") }'`) + `]}]`, memory},
		{header + `do: [a: {set: [` + each(7000, `'${.[#]|=(paths,tostream)}'`) + `]}]`, memory},
		{withSchema("{$defs: {a: {allOf: [" + each(30_000, "0") + "]}}}"), "the schema is too large"},
		{withSchema("{$schema: 'http://json-schema.org/draft-04/schema', enum: [" + signs(10) + "]}"), steps},
		{withSchema("{$defs: {" + each(200, "a#: {required: ["+each(20, "!!float 1#e9999")+"]}") + "}}"), steps},
		{header + "do: [" + each(200, "a#: {"+each(50, "b#: 1")+"}") + "]", "too many mistakes"},
		{header + "do: [a: {set: '1', then: " + strings.Repeat("a", 100_000) + "}, ? " + strings.Repeat("b", 100_000) + " : 1]", "there is no task"},
		{header + "do: [" + strings.Repeat("0,", 700_000) + "]", "is larger than 256 KiB"},
	} {
		var err error
		if took := testkit.Allocated(func() { _, err = Parse([]byte(c[0])) }); !strings.Contains(fmt.Sprint(err), c[1]) || took > 400<<20 {
			t.Errorf("%.90s: got %.300v with %d MiB, want %s", c[0][len(header):], err, took>>20, c[1])
		}
	}
}

func TestALargeOrdinaryDefinitionIsCompiled(t *testing.T) {
	var tasks []string
	for i := range maxDefinedTasks {
		tasks = append(tasks, strings.ReplaceAll("t@: {input: {schema: {document: {properties: {"+each(5, `f#: {type: string, pattern: '^\p{L}{1,64}$'}`)+"}}}}, set: {"+
			each(12, `f#: '${ .t@.items | map(.price * #) | add }'`)+"}}", "@", strconv.Itoa(i)))
	}
	p := mustParse(t, header+"do: ["+strings.Join(tasks, ",")+"]")
	if len(p.Text) < MaxDefinition*3/4 {
		t.Errorf("it has %d bytes, want nearly the limit", len(p.Text))
	}
}

func TestADocumentTellsItsMemory(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector changes what is allocated")
	}
	const head = "paths: {/ping: {get: {operationId: ping}}}\n"
	aliases := head + "a0: &a0 " + strings.Repeat("{a: ", 60) + "0" + strings.Repeat("}", 60) + "\n"
	for i := range 3 {
		aliases += fmt.Sprintf("a%d: &a%[1]d [%s]\n", i+1, each(15, fmt.Sprint("*a", i)))
	}
	for text, refusal := range map[string]string{
		aliases: "", head + "a: [" + each(10_000, "{b: #}") + "]": "", `{"paths": {` + each(10_000, `"/#": {"get": {}}`) + "}}": "",
		head + "a: &a {" + each(100, "k#: 1") + "}\nb: [" + each(500, "{<<: *a}") + "]":   "",
		head + "a: &a {" + each(1000, "k#: 1") + "}\nb: [" + each(5000, "{<<: *a}") + "]": "larger than 4 MiB",
		aliases + "b: [" + each(15, "*a3") + "]":                                          "larger than 4 MiB",
		head + "a: &a [*a, *a]":                                                           "nested more than",
		head + "a: [" + strings.Repeat("0,", 2_000_000) + "]":                             "larger than 4 MiB",
	} {
		var err error
		var took int
		d, takes := kept(func() (d *Document) {
			took = testkit.Allocated(func() { d, err = ParseDocument([]byte(text), &url.URL{Scheme: "http", Host: "a"}) })
			return d
		})
		switch {
		case (err == nil) != (refusal == "") || !strings.Contains(fmt.Sprint(err), refusal) || took > 100<<20:
			t.Errorf("%.80s: got %v with %d MiB, want %q", text, err, took>>20, refusal)
		case err == nil && (d.Memory() < takes-noise || d.Memory() > 3*takes+noise || text == aliases && takes > noise):
			t.Errorf("%.80s: it tells %d KiB, and takes %d", text, d.Memory()>>10, takes>>10)
		}
	}
}

// hack/test-without-race finds tests by this name.
const raceEnabled = testkit.RaceEnabled
