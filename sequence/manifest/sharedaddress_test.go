package manifest_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func TestALocalPodsServiceThatSharesItsAddressIsWarnedOf(t *testing.T) {
	t.Parallel()
	const file = `{apiVersion: sidestep.dev/v1alpha1, kind: LocalPod, metadata: {name: p}, spec: {sidecar: "http://127.0.0.1:9", steps: [{service: a, port: 1}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: a, annotations: {sidestep.dev/address: "http://127.0.0.1:1"}}}
---
{apiVersion: v1, kind: Service, metadata: {name: b, annotations: {sidestep.dev/address: "http://127.0.0.1:%d"}}}
---
{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: s}, spec: {steps: [{ref: {apiVersion: v1, kind: Service, name: a}}]}}
`
	for port, want := range map[int]int{1: 1, 2: 0} {
		set, err := manifest.Parse("a.yaml", fmt.Appendf(nil, file, port))
		if err != nil {
			t.Fatal(err)
		}
		if got := set.Traps(); len(got) != want || want > 0 && (got[0].Line != 1 || !strings.Contains(got[0].Message, `Service "b"`)) {
			t.Errorf("port %d: got %q, want %d warnings", port, got.Error(), want)
		}
	}
}
