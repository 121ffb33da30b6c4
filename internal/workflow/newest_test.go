package workflow

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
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
		if err := r.MoveTo(mustParse(t, header+"do: ["+c.to+"]"), Move{}); err != nil {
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
		if err := moved.MoveTo(mustParse(t, strings.ReplaceAll(text, "[t0:", "[skipped: {if: 'false', set: '0'}, t0:")), Move{}); err != nil {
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

func TestAWaitingRunKeepsWhatItWaitsFor(t *testing.T) {
	t.Parallel()
	call, other := "{"+post("/a", "now")+"}", "{"+post("/b", "1")+"}"
	hears := func(filters string) string { return "a: {listen: {to: {all: [" + filters + "]}}}" }
	// pending formats what the run is waiting for, to compare it before and after the migration.
	pending := func(s Step) (text string) {
		for _, e := range s.Effects {
			text += e.Key + " " + e.Request.URL.Path + " " + string(e.Request.Body) + " "
		}
		for _, w := range s.Waits {
			text += w.Name + " "
		}
		return text + s.Wake.String()
	}
	promises := func(r *Run, s Step) { r.Promise(s.Effects[0], "link", epoch.Add(time.Hour), nil) }
	hearsOne := func(r *Run, s Step) { r.Post(Mail{For: s.Waits[0].Name, At: epoch, Event: "e"}) }
	for _, c := range []struct {
		name, from, to, rename string
		then                   func(*Run, Step)
		at, want               string // want is "" if the migration must not change what is pending
	}{
		{"a sleep", "a: {wait: PT1H}", "b: {wait: PT2H}", "a=b", nil, "b", ""},
		{"a call", "a: " + call, "n: " + other + ", b: {output: {as: '1'}, " + call[1:], "a=b", nil, "b", ""},
		{"a changed call", "a: " + call, "b: " + other, "a=b", nil, "b", "/0.0/a /b 1 "},
		{"the task around a call", "a: {do: [a: " + call + "]}", "b: {do: [a: " + call + "]}", "a=b", nil, "b/a", ""},
		{"a branch", "x: {fork: {branches: [a: " + call + "]}}", "x: {fork: {branches: [n: {set: '1'}, b: " + call + "]}}", "x/a=x/b", nil, "x/b", ""},
		{"a handler", "x: {try: [e: {set: error}], catch: {do: [a: " + call + "]}}", "x: {try: [e: {set: '1'}], catch: {do: [b: " + call + "]}}", "x/catch/a=b", nil, "x/catch/b", ""},
		{"a narrower loop", "x: {metadata: {sidestep.dev/parallel: 2}, for: {in: [1, 2, 3]}, do: [a: " + call + "]}", "x: {metadata: {sidestep.dev/parallel: 1}, for: {in: [1]}, do: [a: " + call + "]}", "", nil, "x/a", ""},
		{"a promise", "a: " + call, "b: " + other, "a=b", promises, "b", ""},
		{"a listen", hears("with: {type: x}, with: {type: y}"), hears("with: {type: x}, with: {type: y}") + ", n: " + other, "", hearsOne, "a", ""},
		{"its events would be lost", hears("with: {type: x}, with: {type: y}"), hears("with: {type: z}"), "", hearsOne, "", "has some of the events"},
		{"its link would be lost", "a: " + call, "a: {wait: PT1S}", "", promises, "", "another kind"},
		{"a key would be used twice", "a: " + call, "b: " + call + ", a: " + other, "a=b", nil, "", "would get its keys"},
		{"the name is another task's", "a: " + call + ", b: " + other, "b: " + other, "a=b", nil, "", "--task a=b is rejected"},
	} {
		now := epoch
		clock := func() time.Time { return now }
		from, to := mustParse(t, header+"do: ["+c.from+"]"), mustParse(t, header+"do: ["+c.to+"]")
		r, _ := from.Start("run", Message{})
		before := r.Advance(clock)
		if c.then != nil {
			c.then(r, before)
			before = r.Advance(clock)
		}
		old, name, _ := strings.Cut(c.rename, "=")
		saved, how := r.Save(), Move{At: epoch, Renames: map[string]string{old: name}, Waiting: true}
		if err := r.MoveTo(to, how); err != nil || c.at == "" {
			if err == nil || c.at != "" || !strings.Contains(err.Error(), c.want) || string(r.Save()) != string(saved) {
				t.Errorf("%s: got %v, want %q and the run as it was", c.name, err, c.want)
			}
			continue
		}
		r, _ = Restore(r.Save(), Compile)
		now = now.Add(time.Minute)
		after := r.Advance(clock)
		if want := cmp.Or(c.want, pending(before)); !strings.HasPrefix(pending(after), want) || after.Tasks[0] != c.at || !r.MovedAt().Equal(epoch) {
			t.Errorf("%s: got %s at %s, want %s at %s", c.name, pending(after), after.Tasks, want, c.at)
		}
		if listed := cmp.Or(from.RenamedPaths(to, how)[before.Tasks[0]], before.Tasks[0]); listed != c.at {
			t.Errorf("%s: it is listed at %s, want %s", c.name, listed, c.at)
		}
	}
}
