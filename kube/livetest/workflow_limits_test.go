package livetest

import (
	"fmt"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestWorkflowsShareALimitOnAllDispatchers(t *testing.T) {
	const runs = 20
	w, k := begin(t), newWeak(t)
	ds := []*running{w.dispatcher("d-1", "127.0.0.1"), w.dispatcher("d-2", "127.0.0.2")}
	for i := range ds {
		w.workflow(fmt.Sprint("w", i), definition("", "do: [a: {metadata: {sidestep.dev/parallel: 4}, for: {in: [1, 2, 3, 4]}, do: [b: {call: http, "+
			"with: {method: get, endpoint: 'http://127.0.0.1"+k.port+"'}, metadata: {sidestep.dev/limit: {name: weak, by: .customer, max-in-flight: 1}}}]}]"))
	}
	for i := range ds {
		w.workflowSays(fmt.Sprint("w", i), "")
	}
	for n := range runs {
		ds[n%2].start(fmt.Sprint("w", n%2), `{"customer": "a"}`, false)
	}
	await.For(t, "all calls", func() bool { return k.calls.Load() >= 4*runs })
	if most := k.most.Load(); most != 1 {
		t.Errorf("%d calls were under way at a time", most)
	}
}
