package workflow

import (
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
)

// stepClock returns a fake clock that advances by the given duration for each step that r executes.
func stepClock(r *Run, step time.Duration) func() time.Time {
	return func() time.Time { return epoch.Add(time.Duration(r.meter.Steps) * step) }
}

func TestComputingGivesWayInEachTimeSlice(t *testing.T) {
	t.Parallel()
	for _, task := range []string{
		`set: 'reduce range(1e4) as $i (0; . + 1)'`, `set: sort`, `set: '"ab " * 1e5 | test("b.c")'`, `set: '. - .'`,
		`for: {in: .}, do: [b: {set: '1'}]`, `set: '1', input: {schema: {document: {items: {allOf: [` + each(9, "type: string") + `]}}}}`,
	} {
		r, _ := mustParse(t, header+"do: [a: {"+task+"}]").Start("run", Message{Data: []byte("[" + each(20_000, `"#"`) + "]")})
		clock, last, longest := stepClock(r, 2*time.Microsecond), epoch, time.Duration(0)
		r.GiveWay = func(p Pause) bool {
			last, longest = clock(), max(longest, clock().Sub(last))
			return p.Memory >= r.Memory()
		}
		if step := r.Advance(clock); step.Fault != nil || longest == 0 || max(longest, clock().Sub(last)) > meter.TimeSlice*3/2 {
			t.Errorf("%s: got %.100s, with a slice of %v", task, describe(step), longest)
		}
	}
}

func TestComputingEndsAtAPauseThatSaysSo(t *testing.T) {
	t.Parallel()
	r, _ := mustParse(t, header+"do: [a: {try: [b: {set: 'try last(repeat(1))'}], catch: {}}]").Start("run", Message{})
	r.GiveWay = func(Pause) bool { return false }
	if step := r.Advance(stepClock(r, time.Microsecond)); step.Fault == nil || r.meter.Steps > 60_000 {
		t.Errorf("got %s after %d steps", describe(step), r.meter.Steps)
	}
}

func TestTheClockAloneFailsNoRun(t *testing.T) {
	t.Parallel()
	r, _ := mustParse(t, header+"do: [a: {set: '[range(1000)]'}, b: {timeout: {after: PT1M}, "+post("/", "1")+"}]").Start("run", Message{})
	now := epoch
	step := r.Advance(func() time.Time { now = now.Add(time.Second); return now })
	if len(step.Effects) != 1 || now.Sub(epoch) < 5*time.Minute || !step.Wake.After(now) {
		t.Errorf("got %q after %v, and a timeout in %v; want a call that has its time", describe(step), now.Sub(epoch), step.Wake.Sub(now))
	}
}

func TestARunWhoseStepsCrawlOnAQuickMachineEnds(t *testing.T) {
	t.Parallel()
	r, _ := setting(t, `last(repeat(length))`).Start("run", Message{})
	if got := describe(r.Advance(stepClock(r, time.Millisecond))); !strings.Contains(got, "again and again") {
		t.Errorf("got %s, want a limit", got)
	}
}

// This test is not parallel, because it measures the memory of the whole process.
func TestAnExpressionHoldsLittleMoreThanItIsCharged(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector changes what is allocated")
	}
	heap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	expressions := []string{
		`def f: [f]; f`, `def f: (f, 1); f`, `def f: try f catch f; f`, `def f: $l[] | f; f`, `last(recurse({a: .}))`, `last(recurse([.]))`, `[1] | map(range(1e9))`,
		`reduce range(1e9) as $i ({}; .["\($i)"].a = 1)`, `def f: $s | gsub("(a)"; f); f`, `def f: $o | .. | f; f`, `def f: $l | walk(f); f`, `INDEX(range(1e9); .)`,
	}
	for _, item := range []string{
		`.`, `[[.]]`, `[1, (2, 3)]`, `{a: (1)}`, `gmtime`, `todate`, `"` + strings.Repeat("x", 900) + `\(.)"`, `"\(range(99))\($s)"`, `try ($s | fromdate) catch .`,
		`$s | tojson`, `$s | match("(a)"; "g")`, `$s | split("")`, `$s | explode`, `$s | sub("a"; "")`, `$s + "a" + "b"`, `$s | indices("a")`,
		`$o | to_entries`, `$o | with_entries(.)`, `$o | map_values(.)`, `$o | walk(.)`, `$o | paths`, `$o | tostream`, `$o * $o`, `$o | keys`, `$o | .[].b = 1`,
		`$o | pick(.[].a)`, `$o | del(.[].a)`, `$o | add`, `$l | group_by(.)`, `[$l] | transpose`, `$l - [1]`, `$l[:1] | .[0] = 1`, `[0] | .[:0] = $l`,
		`{} | (.a, .a[0]) = $l`, `null | .a.b.c.d = 1`, `$l | flatten`, `$l | unique_by(0)`,
	} {
		expressions = append(expressions, "[range(1e9) | "+item+"]")
	}
	for _, expression := range expressions {
		r, _ := setting(t, `("a\u0001" * 500) as $s | [range(1000)] as $l | INDEX({a: range(100)}; .a) as $o | `+expression).Start("run", Message{})
		before, holds, charged := heap(), 0, 0
		r.GiveWay = func(Pause) bool {
			if charged = r.meter.Allocated(); charged < 4<<20 && r.meter.Steps < 2_000_000 {
				return true
			}
			holds = heap() - before
			return false
		}
		if r.Advance(stepClock(r, 4*time.Microsecond)); holds == 0 || holds > charged*3/2 {
			t.Errorf("%.60s: it holds %d KiB, and is charged %d", expression, holds>>10, charged>>10)
		}
	}
}
