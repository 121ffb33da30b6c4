package jq

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
)

func mustCompile(t *testing.T, text string) *Expression {
	t.Helper()
	e := &Expression{Text: text}
	if err := e.Compile(nil, new(meter.Loading), false); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return e
}

// loneRun gives a meter the full limits of a run.
type loneRun struct{}

func (loneRun) Memory() int            { return 0 }
func (loneRun) Gate() meter.Gate       { return nil }
func (loneRun) GiveWay() meter.GiveWay { return nil }

func TestAllBuiltinsExist(t *testing.T) {
	t.Parallel()
	for _, function := range slices.Sorted(maps.Keys(builtins)) {
		name, arity, _ := strings.Cut(function, "/")
		n, _ := strconv.Atoi(arity)
		if format, is := strings.CutPrefix(name, "_to"); is {
			name = "@" + format
		}
		mustCompile(t, name+strings.NewReplacer("p0", `"g`, "p1", `"g`, "p2", `"g`, ";", `";`, ")", `")`).Replace(parameters("p", n)))
	}
}

// The jq builtins are given enormous data. This test hangs if a builtin walks the data without counting that work against the limits.
func TestNoBuiltinWalksDataUncharged(t *testing.T) {
	t.Parallel()
	var doubled any = 1
	for range 60 {
		doubled = []any{doubled, doubled}
	}
	slice := map[string]any{"start": doubled}
	input := map[string]any{"list": doubled, "objects": []any{slice, slice}, "paths": []any{[]any{slice}, []any{slice}}, "text": "a"}
	for _, function := range slices.Sorted(maps.Keys(builtins)) {
		name, arity, _ := strings.Cut(function, "/")
		n, _ := strconv.Atoi(arity)
		if rule := builtins[function]; rule.searches || slices.Contains([]string{"repeat", "while", "until", "recurse"}, name) {
			continue // skip builtins that accept only strings, or that the step limit stops anyway
		}
		for _, pair := range [][2]string{{"list", "list"}, {"text", "objects"}, {"objects", "paths"}} {
			if n == 0 && pair[0] != "list" {
				continue
			}
			call := strings.Replace(name, "_to", "@", 1) + strings.NewReplacer("0", "", "1", "", "2", "").Replace(parameters("$all."+pair[1], n))
			e := mustCompile(t, ". as $all | ."+pair[0]+" | "+call+" | empty")
			m := Meter{Meter: meter.New(time.Now, loneRun{})}
			m.Begin("an expression", meter.ExpressionSteps)
			if result, err := e.Evaluate(&m, input, func(string) any { return 0.0 }, false); err == nil && result != nil {
				t.Errorf("%s: got a %T, want a fault or nothing", call, result)
			}
		}
	}
}

// This test hangs if a format walks the data without counting that work against the limits.
func TestNoFormatInAStringWalksDataUncharged(t *testing.T) {
	t.Parallel()
	var doubled any = 1
	for range 60 {
		doubled = []any{doubled, doubled}
	}
	for _, format := range []string{"", "@text", "@json", "@html", "@uri", "@urid", "@csv", "@tsv", "@sh", "@base64", "@base64d"} {
		for _, text := range []string{`F "a\(.)"`, `{(F "\(1)\(.)"): 1}`, `def tostring: 1; def tojson: 1; F "\(.)"`} {
			text = strings.Replace(text, "F", format, 1)
			m := Meter{Meter: meter.New(time.Now, loneRun{})}
			m.Begin("an expression", meter.ExpressionSteps)
			if _, err := mustCompile(t, text).Evaluate(&m, doubled, nil, false); err == nil || m.Exceeded == nil {
				t.Errorf("%s: got the error %v, want a limit", text, err)
			}
		}
	}
}
