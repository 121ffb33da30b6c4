package main

import (
	"fmt"
	"strings"
	"testing"
)

func TestInAMeshTheReportHasThePodBesideDirectCalls(t *testing.T) {
	t.Parallel()
	r := &results{options: options{rounds: 3, mesh: true}, sizes: sizes[:1], hop: map[key][]float64{}, whole: map[key][]float64{}}
	for i, v := range []float64{1, 4, 3, 0.25} {
		k := key{meshWays()[i], kib}
		r.hop[k], r.whole[k] = []float64{v, v, v}, []float64{v, v, v}
	}
	text := r.report("a machine")
	for _, want := range []string{
		"| Services: hop | each calls the next | InMemoryChannel | Sidestep | Sidestep, all in one |",
		"| 1 KiB | 1.00 (1.00–1.00) | 4.00 (4.00–4.00) | 3.00 (3.00–3.00) | 0.250 (0.250–0.250) | 0.75 (0.75–0.75) | 3.00 (3.00–3.00) |",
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
