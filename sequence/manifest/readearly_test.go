package manifest_test

import (
	"fmt"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func TestAKnativeServiceOrFunctionReadsEarlyOnlyIfItAsks(t *testing.T) {
	t.Parallel()
	const file = `apiVersion: %[1]s
kind: Service
metadata:
  name: resize
  labels: {%[3]s}
  annotations: {sidestep.dev/address: "http://127.0.0.1:9101", %[2]s}
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: pics}
spec:
  steps: [ref: {apiVersion: %[1]s, kind: Service, name: resize}]
`
	for _, tt := range []struct {
		apiVersion, says, label string
		want                    egress.Early
	}{
		{"v1", "", "", egress.EarlyAlways},
		{"v1", `sidestep.dev/read-early: "false"`, "", egress.EarlyNever},
		{"serving.knative.dev/v1", "", "", egress.EarlyInPod},
		{"serving.knative.dev/v1", `sidestep.dev/read-early: "true"`, "", egress.EarlyAlways},
		{"v1", "", "function.knative.dev/runtime: python", egress.EarlyNever},
		{"serving.knative.dev/v1", "", "function.knative.dev/name: resize", egress.EarlyNever},
		{"v1", `sidestep.dev/read-early: "true"`, "function.knative.dev/runtime: go", egress.EarlyAlways},
	} {
		set, err := manifest.Parse("a.yaml", fmt.Appendf(nil, file, tt.apiVersion, tt.says, tt.label))
		if err != nil {
			t.Fatal(err)
		}
		table, _, err := set.Table(manifest.TableOptions{UID: uid})
		if err != nil {
			t.Fatal(err)
		}
		if got := table.Channels[0].Subscriptions[0].Subscriber.Early; got != tt.want {
			t.Errorf("%+v: got %v", tt, got)
		}
	}
}
