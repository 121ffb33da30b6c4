package manifest_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func TestAnUnorderedFlowInsideAnOrderedFlowIsWarnedOf(t *testing.T) {
	t.Parallel()
	const flow = `---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: %s}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {awaitFlows: true, ordering: %s}}
  steps: [{%s}, {uri: "http://last"}]
`
	for orderings, want := range map[[2]string]int{{"PerKey", "Unordered"}: 1, {"PerKey", "PerKey"}: 0, {"Unordered", "Unordered"}: 0} {
		outer := fmt.Appendf(nil, flow, "outer", orderings[0], "ref: {apiVersion: flows.knative.dev/v1, kind: Sequence, name: inner}")
		set, err := manifest.Parse("a.yaml", fmt.Appendf(outer, flow, "inner", orderings[1], `uri: "http://first"`))
		if err != nil {
			t.Fatal(err)
		}
		if got := set.Traps(); len(got) != want || want > 0 && !strings.HasPrefix(got.Error(), "a.yaml:7: spec.steps[0]: warning: the order by key ends") {
			t.Errorf("%v: got %q, want %d warnings", orderings, got.Error(), want)
		}
	}
}
