package standalone

import (
	"fmt"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestRun_AListOfAddressesDivertsNobodyElsesCalls(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.write("a.yaml", fmt.Sprintf(`
{apiVersion: v1, kind: Service, metadata: {name: trial, namespace: lab, annotations: {sidestep.dev/address: "%[1]s, %[2]s"}}}
---
{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: flow}, spec: {steps: [{uri: "%[1]s"}]}}
`, s.step("named"), s.step("other")))
	r := s.start()
	const events = 16
	for i := range events {
		r.accept("/default/flow-kn-sequence-0", fmt.Sprint(i))
	}
	await.For(t, "all events to arrive", func() bool { return len(s.got("named"))+len(s.got("other")) == events })
	if got := s.got("other"); len(got) > 0 {
		t.Errorf("a server that the flow does not name got %v", got)
	}
}
