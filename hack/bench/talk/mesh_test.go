package main

import (
	"fmt"
	"strings"
	"testing"
)

func TestInAMeshTheReportJudgesThePodAgainstDirectCalls(t *testing.T) {
	t.Parallel()
	r := &results{options: options{rounds: 3, mesh: true}, sizes: sizes[:1], hop: map[key][]float64{}, whole: map[key][]float64{}}
	for i, v := range []float64{1, 4, 3, 0.25} {
		k := key{meshWays()[i], kib}
		r.hop[k], r.whole[k] = []float64{v, v, v}, []float64{v, v, v}
	}
	text := r.report("a machine")
	for _, want := range []string{
		"| 1 KiB: Sidestep / InMemoryChannel | 0.75 (0.75–0.75) | ≤ 0.6",
		"| 1 KiB: Sidestep, all in one / each calls the next | 0.25 (0.25–0.25) | ≤ 0.5",
	} {
		if !strings.Contains(text, want) || strings.Contains(text, knative) {
			t.Errorf("want %q and no %s in\n%s", want, knative, text)
		}
	}
}

func TestInAMeshEachStepOfASequenceHasItsService(t *testing.T) {
	t.Parallel()
	all := meshObjects("ns")
	for _, name := range []string{"service", "together"} {
		for n := 1; n <= length; n++ {
			if ref := fmt.Sprintf("kind: Service, name: %s-%d}", name, n); !strings.Contains(all, ref) ||
				!strings.Contains(all, fmt.Sprintf("kind: Service\nmetadata: {name: %s-%d,", name, n)) {
				t.Errorf("%s-%d is not both made and called", name, n)
			}
		}
	}
	if strings.Contains(all, "serving.knative.dev") {
		t.Error("it needs Knative Serving")
	}
}
