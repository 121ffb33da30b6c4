package workflow

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func TestAFaultedRunGoesOnByAnotherDefinition(t *testing.T) {
	t.Parallel()
	first, broken, mended := "a: {"+post("/a", ". + 1")+"}", "b: {"+post("/status/500", ". + 1")+"}", "b: {"+post("/b", ". + 1")+"}"
	added, once := "n: {"+post("/n", ". + 100")+"}", "b: {metadata: {sidestep.dev/repeatable: 'false'}, "+post("/b", ". + 1")
	within := func(task, tasks string) string { return "x: {" + strings.Replace(task, "_", "["+tasks+"]", 1) + "}" }
	for _, c := range []struct{ name, from, to, want, calls string }{
		{"positions have changed", first + ", " + broken, added + ", " + first + ", " + mended + ", c: {set: '[.]'}", "[2]", "/b"},
		{"its input is corrected", first + ", b: {input: {from: '\"x\"'}, set: '. + 1'}", first + ", b: {set: '. + 1'}", "2", ""},
		{"it has become a try", first + ", " + broken, first + ", b: {try: [" + broken + "], catch: {}}", "1", "/status/500"},
		{"it is not called twice", once + ", output: {as: error}}", added + ", " + once + ", output: {as: '[.]'}}", "[1]", ""},
		{"in a loop", within("for: {in: [1, 2]}, do: _", first+", "+broken), within("for: {in: [1, 2]}, do: _", added+", "+first+", "+mended), "104", "/b /n /a /b"},
		{"before a round", within("for: {in: [1]}, while: error, do: _", first), within("for: {in: [1]}, do: _", added+", "+first), "101", "/n /a"},
		{"after a list", within("output: {as: error}, do: _", first), within("do: _", added+", "+first), "1", ""},
		{"in a catch", within("try: ["+broken+"], catch: {do: _}", broken), within("try: ["+broken+"], catch: {do: _}", added+", "+mended), "1", "/b"},
		{"in a fork", within("fork: {branches: _}", first+", "+broken), within("fork: {branches: _}", mended+", "+added+", "+first), "[1,100,1]", "/b /n"},
		{"its task is gone", within("do: _", first+", "+broken), within("do: _", first) + ", " + mended, "has no task x/b, at which the run stands", ""},
		{"a branch is gone", within("fork: {branches: _}", first+", "+broken), within("fork: {branches: _}", mended), "has no task x/a", ""},
		{"the task around it is another", within("do: _", broken), within("try: _, catch: {}", mended), "within the task x, which is of another kind", ""},
	} {
		step, r := (&world{}).start(mustParse(t, header+"do: ["+c.from+"]"), "0")
		if step.Fault == nil {
			t.Fatalf("%s: got %s, want a fault", c.name, step.Output)
		}
		r, _ = Restore(r.Save(), Compile)
		if err := r.MoveTo(mustParse(t, header+"do: ["+c.to+"]")); err != nil {
			if !strings.Contains(err.Error(), c.want) || !strings.Contains(c.want, "task") {
				t.Errorf("%s: got %v, want %s", c.name, err, c.want)
			}
			continue
		}
		later := world{saves: true, now: epoch}
		step, _ = later.finish(r)
		if calls := strings.ReplaceAll(strings.Join(later.calls, " "), "0 ", ""); describe(step) != c.want || calls != c.calls {
			t.Errorf("%s: got %s after %q, want %s after %q", c.name, describe(step), calls, c.want, c.calls)
		}
	}
}

func TestTasksThatAreSkippedChangeNothingForARunThatIsMoved(t *testing.T) {
	t.Parallel()
	faults := 0
	for seed := range uint64(60) {
		text := header + "timeout: {after: PT10M}\ndo: " + randomTasks(rand.New(rand.NewPCG(seed, 0)), 2)
		w := world{}
		step, r := w.start(mustParse(t, text), "35")
		if step.Fault == nil {
			continue
		}
		faults++
		moved, _ := Restore(r.Save(), Compile)
		if err := moved.MoveTo(mustParse(t, strings.ReplaceAll(text, "[t0:", "[skipped: {if: 'false', set: '0'}, t0:"))); err != nil {
			t.Fatalf("seed %d: %v\n%s", seed, err, text)
		}
		succeed := func(e *Effect) Outcome {
			if e.Request == nil {
				return Outcome{}
			}
			return Outcome{Status: 200, Message: Message{Data: e.Request.Body}}
		}
		plain, other := world{now: w.now, perform: succeed}, world{now: w.now, perform: succeed}
		want, _ := plain.finish(r)
		got, _ := other.finish(moved)
		if string(got.Output) != string(want.Output) || !slices.Equal(other.keys, plain.keys) {
			t.Errorf("seed %d: got %s after %q, want %s after %q\n%s", seed, describe(got), other.keys, describe(want), plain.keys, text)
		}
	}
	if faults < 10 {
		t.Errorf("only %d runs have faulted", faults)
	}
}
