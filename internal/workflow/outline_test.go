package workflow

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

func parseTasks(t *testing.T, tasks string) *Program {
	t.Helper()
	p, err := Parse([]byte("document: {dsl: '1.0.3', namespace: a, name: b, version: '1'}\n" + tasks))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestAnOutlineHasTheShapeOfTasksAndNothingElse(t *testing.T) {
	p := parseTasks(t, `
use: {functions: {tell: {do: [inner: {set: {a: SECRET}}]}}}
do:
  - decide: {switch: [free: {when: '. == "SECRET"', then: '7'}, other: {then: end}]}
  - "7":
      try:
        - catch: {do: [a: {call: tell, with: {a: SECRET}}]}
      catch:
        retry: {delay: PT1S}
        then: decide
        do:
          - a: {if: .SECRET, call: http, with: {method: get, endpoint: {uri: 'http://SECRET/', authentication: {bearer: {token: SECRET}}}}, then: exit}
  - a/b:
      for: {in: .SECRET}
      metadata: {sidestep.dev/parallel: 4, note: SECRET}
      do: [a: {fork: {compete: true, branches: ["": {wait: PT1S}]}}]`)
	want := []Outlined{
		{Path: "decide", Name: "decide", List: "do", Kind: "switch", Cases: []Case{{"free", "7", false}, {"other", "end", true}}},
		{Path: "7", Name: "7", List: "do", Kind: "try", Retries: true, Cases: []Case{{"catch", "decide", false}}},
		{Path: "7/~catch", Name: "catch", Parent: "7", List: "try", Kind: "do"},
		{Path: "7/~catch/a", Name: "a", Parent: "7/~catch", List: "do", Kind: "call", Calls: "tell"},
		{Path: "7/catch/a", Name: "a", Parent: "7", List: "catch.do", Kind: "call", Calls: "http", Conditional: true, Then: "exit"},
		{Path: "a~1b", Name: "a/b", List: "do", Kind: "for", Parallel: 4},
		{Path: "a~1b/a", Name: "a", Parent: "a~1b", List: "do", Kind: "fork", Competes: true},
		{Path: "a~1b/a/~", Parent: "a~1b/a", List: "fork.branches", Kind: "wait"},
	}
	if got := p.Outline(); !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestLongPathsAreBoundedAndDiffer(t *testing.T) {
	long := strings.Repeat("ü", maxPath)
	all := parseTasks(t, fmt.Sprintf("do: [a: {do: [%s: {wait: PT1S}]}, b: {do: [%[1]s: {wait: PT1S}]}]", long)).Outline()
	if a, b := all[1].Path, all[3].Path; a == b || len(a) > maxPath || !strings.HasSuffix(a, "üü") {
		t.Errorf("got %q and %q", a, b)
	}
}

func TestARunNamesItsTasksByTheirPaths(t *testing.T) {
	const use = `use: {functions: {get: {do: [x: {call: http, with: {method: get, endpoint: 'http://a/'}}]}, fail: {raise: {error: {type: a, status: 400, instance: mine}}}}}`
	for _, c := range []struct{ tasks, began, at string }{
		{"a: {fork: {branches: [x: {call: get}, b: {do: [x: {wait: PT1S}]}]}}", "a a/x a/b a/b/x", "a/x a/b/x"},
		{"a: {for: {in: '[1, 2]'}, metadata: {sidestep.dev/parallel: 2}, do: [x: {call: get}]}", "a a/x a/x", "a/x"},
		{"a: {try: [x: {call: fail}], catch: {retry: {delay: PT1S}}}", "a a/x", "a"},
		{"a: {try: [x: {call: fail}], catch: {do: [x: {call: fail}]}}", "a a/x a/catch/x", "a/catch/x"},
		{"a: {try: [x: {call: fail}], catch: {errors: {with: {status: 500}}}}", "a a/x", "a/x"},
		{"a: {try: [x: {call: fail}], catch: {}}, skipped: {if: 'false', wait: PT1S}, b: {set: '${ error }'}", "a a/x b", "b"},
		{"a: {fork: {compete: true, branches: [x: {wait: PT1S}, y: {set: '1'}]}}, b: {wait: PT1S}", "a a/x a/y b", "b"},
	} {
		r, err := parseTasks(t, use+"\ndo: ["+c.tasks+"]").Start("run", Message{})
		if err != nil {
			t.Fatal(err)
		}
		var began []string
		r.Began = func(task string) { began = append(began, task) }
		step := r.Advance(func() time.Time { return epoch })
		if !slices.Equal(began, strings.Fields(c.began)) || !slices.Equal(step.Tasks, strings.Fields(c.at)) {
			t.Errorf("%s: began %q, and is at %q", c.tasks, began, step.Tasks)
		}
		for _, e := range step.Effects {
			if e.Task != "a/x" {
				t.Errorf("%s: an effect is of %q", c.tasks, e.Task)
			}
		}
	}
}
