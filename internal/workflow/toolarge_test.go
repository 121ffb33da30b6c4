package workflow

import (
	"strings"
	"testing"
)

const redriveWarning = ". Edits to finished calls help only new runs"

func TestARunThatIsTooLargeSaysWhichPartsAre(t *testing.T) {
	t.Parallel()
	const (
		run    = "the data of the run is larger than 4 MiB; the largest parts: "
		output = `. Shrink data with "output" on the task that makes it`
		export = `. Put less into the context with "export"`
		ending = ". To pass data on unread, give the call that fetches it metadata: {sidestep.dev/keep: reference}" + redriveWarning
		use    = `use: {functions: {f: {do: [first: {set: '"x" * 3e6'}, second: {do: [third: {set: '"y" * 2e6'}, fourth: {wait: PT1S}]}]}}}` + "\n"
	)
	for name, c := range map[string]struct{ tasks, want string }{
		"context and input": {
			`a: {set: '1', export: {as: '"x" * 2e6'}}, b: {set: '"y" * 3e6'}, c: {wait: PT1S}`,
			run + "the input of c (2.9 MiB), the context (1.9 MiB)" + output + export + ending,
		},
		"the context": {
			`a: {set: '1', export: {as: '"x" * 3e6'}}, b: {set: '"y" * 2e6'}, c: {wait: PT1S}`,
			run + "the context (2.9 MiB), the input of c (1.9 MiB)" + export + output + ending,
		},
		"the context alone": {
			`a: {set: '1', export: {as: '["x" * 3e6]'}}, b: {set: '1', export: {as: '$context + ["y" * 2e6]'}}, c: {wait: PT1S}`,
			run + "the context (4.8 MiB)" + export + ending,
		},
		"a function": {
			`a: {call: f}`,
			run + "the input of a/f/second (2.9 MiB), the input of a/f/second/fourth (1.9 MiB)" + output + ending,
		},
		"an enclosing task": {
			`a: {set: '"x" * 3e6'}, b: {do: [c: {set: '"y" * 2e6'}, d: {wait: PT1S}]}`,
			run + "the input of b (2.9 MiB), the input of b/d (1.9 MiB)" + output + ending,
		},
		"rounds add up": {
			`a: {metadata: {sidestep.dev/parallel: 8}, for: {in: '[range(5)]'}, do: [b: {set: '"x" * 1e6'}, c: {wait: PT1S}]}`,
			run + "the input of a/c (4.8 MiB in 5 rounds)" + output + ". Run fewer rounds at once" + ending,
		},
		"requests": {
			`a: {set: '"x" * 3e6'}, b: {` + post("/", `"y" * 2e6`) + `}`,
			run + "the input of b (2.9 MiB), the request of b (1.9 MiB)" + output + ". Put less into requests" + ending,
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
				t.Errorf("%s, with saves %t:\n got %.600s\nwant %s", name, saves, describe(step), c.want)
			}
		}
	}
}

func TestARunWhoseInputIsLargeSaysToKeepItByReference(t *testing.T) {
	t.Parallel()
	const (
		document = ". Send a smaller input. To pass data on unread, give the document"
		both     = document + " or the call that fetches it"
		ending   = " metadata: {sidestep.dev/keep: reference}" + redriveWarning
	)
	for name, c := range map[string]struct{ tasks, want string }{
		"beside other data":       {`a: {set: '"y" * 2e6'}, b: {wait: PT1S}`, "on the task that makes it" + both + ending},
		"sent on":                 {`a: {` + post("/", ".") + `}`, "MiB). Put less into requests" + document + ending},
		"shared with the context": {`a: {set: '"y" * 2e6', export: {as: '$input'}}, b: {wait: PT1S}`, both + ending},
	} {
		step, _ := new(world).start(mustParse(t, header+"do: ["+c.tasks+"]"), `["`+strings.Repeat("x", 3e6)+`"]`)
		if step.Fault == nil || !strings.HasSuffix(step.Fault.Detail, c.want) {
			t.Errorf("%s:\n got %.600s\nwant it to end with %s", name, describe(step), c.want)
		}
	}
}

func TestLongNamesOfTasksDoNotCutOffTheAdvice(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("synchronise", 8)
	branches := each(3, long+`#: {do: [a: {set: '"#" * 1.5e6'}, b: {wait: PT1S}]}`)
	step, _ := new(world).start(mustParse(t, header+"do: [all: {fork: {branches: ["+branches+"]}}]"), "1")
	if step.Fault == nil || !strings.Contains(step.Fault.Detail, long) || !strings.HasSuffix(step.Fault.Detail, redriveWarning) {
		t.Errorf("got %.600s, want a task's name and the whole advice", describe(step))
	}
}
