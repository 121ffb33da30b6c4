package workflow

import (
	"strings"
	"testing"
)

func TestARunThatIsTooLargeSaysWhichPartsAre(t *testing.T) {
	t.Parallel()
	const (
		run    = "the data of the run is larger than 4 MiB; the largest parts: "
		remedy = `. Shrink such data with "output" on the task that makes it, or give the call that fetches it metadata: {sidestep.dev/keep: reference}`
		use    = `use: {functions: {f: {do: [first: {set: '"x" * 3e6'}, second: {do: [third: {set: '"y" * 2e6'}, fourth: {wait: PT1S}]}]}}}` + "\n"
	)
	for name, c := range map[string]struct{ tasks, want string }{
		"context and input": {
			`a: {set: '1', export: {as: '"x" * 2e6'}}, b: {set: '"y" * 3e6'}, c: {wait: PT1S}`,
			run + "the input of c (2.9 MiB), the context (1.9 MiB)" + remedy,
		},
		"the context": {
			`a: {set: '1', export: {as: '"x" * 3e6'}}, b: {set: '"y" * 2e6'}, c: {wait: PT1S}`,
			run + `the context (2.9 MiB), the input of c (1.9 MiB). Put less into the context with "export"`,
		},
		"a function": {
			`a: {call: f}`,
			run + "the input of a/f/second (2.9 MiB), the input of a/f/second/fourth (1.9 MiB)" + remedy,
		},
		"an enclosing task": {
			`a: {set: '"x" * 3e6'}, b: {do: [c: {set: '"y" * 2e6'}, d: {wait: PT1S}]}`,
			run + "the input of b (2.9 MiB), the input of b/d (1.9 MiB)" + remedy,
		},
		"rounds add up": {
			`a: {metadata: {sidestep.dev/parallel: 8}, for: {in: '[range(5)]'}, do: [b: {set: '"x" * 1e6'}, c: {wait: PT1S}]}`,
			run + "the input of a/c (4.8 MiB in 5 rounds)" + remedy + ", or run fewer rounds at once",
		},
		"requests": {
			`a: {set: '"x" * 3e6'}, b: {` + post("/", `"y" * 2e6`) + `}`,
			run + "the input of b (2.9 MiB), the request of b (1.9 MiB)" + remedy,
		},
		"a repeated output": {
			`a: {set: '"x" * 3e6'}, b: {set: '[., .]'}`,
			"the output is larger than 4 MiB when its repeated parts are written out",
		},
		"an output that repeats nothing": {
			`a: {set: '["x" * 2.1e6]'}, b: {set: '. + ["y" * 2.1e6]'}`,
			"the output is larger than 4 MiB",
		},
	} {
		for _, saves := range []bool{false, true} {
			step, _ := (&world{saves: saves}).start(mustParse(t, header+use+"do: ["+c.tasks+"]"), "1")
			if step.Fault == nil || step.Fault.Detail != c.want {
				t.Errorf("%s, with saves %t:\n got %.400s\nwant %s", name, saves, describe(step), c.want)
			}
		}
	}
}

func TestARunWhoseInputIsTooLargeSaysToKeepItByReference(t *testing.T) {
	t.Parallel()
	p := mustParse(t, header+`do: [a: {set: '"y" * 2e6'}, b: {wait: PT1S}]`)
	step, _ := new(world).start(p, `"`+strings.Repeat("x", 3e6)+`"`)
	const want = "the input of the workflow (2.9 MiB), the input of b (1.9 MiB). Send less, or give the document metadata: {sidestep.dev/keep: reference}"
	if step.Fault == nil || !strings.HasSuffix(step.Fault.Detail, want) {
		t.Errorf("got %.400s, want %s", describe(step), want)
	}
}
