package manifest_test

import (
	"testing"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func TestAStepHasTheShadowThatItsServiceNames(t *testing.T) {
	t.Parallel()
	const services = `apiVersion: v1
kind: Service
metadata:
  name: resize
  annotations:
    sidestep.dev/address: http://127.0.0.1:9101
    sidestep.dev/payload: reference
`
	const others = `---
apiVersion: v1
kind: Service
metadata:
  name: resize-v2
  annotations:
    sidestep.dev/address: http://127.0.0.1:9102
    sidestep.dev/max-in-flight: "3"
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: pics}
spec:
  steps:
    - ref: {apiVersion: v1, kind: Service, name: resize}
      uri: /thumb
    - uri: http://127.0.0.1:9101/thumb
`
	for says, want := range map[string]*flow.Shadow{
		"":                                     nil,
		"    sidestep.dev/shadow: \"\"\n":      nil,
		"    sidestep.dev/shadow: resize-v2\n": {Target: egress.Target{URL: "http://127.0.0.1:9102/thumb", Reference: true, MaxInFlight: 3}, Share: 1},
		"    sidestep.dev/shadow: resize-v2\n    sidestep.dev/shadow-share: 5%": {Target: egress.Target{URL: "http://127.0.0.1:9102/thumb", Reference: true, MaxInFlight: 3}, Share: 0.05},
		"    sidestep.dev/shadow: https://v2.example/x\n":                       {Target: egress.Target{URL: "https://v2.example/x", Reference: true}, Share: 1},
	} {
		set, err := manifest.Parse("a.yaml", []byte(services+says+"\n"+others))
		if err != nil {
			t.Fatal(err)
		}
		table, _, err := set.Table(manifest.TableOptions{UID: uid})
		if err != nil {
			t.Fatal(err)
		}
		got := table.Channels[0].Subscriptions[0].Shadow
		if (got == nil) != (want == nil) || got != nil && *got != *want {
			t.Errorf("%q: got %+v, want %+v", says, got, want)
		}
		if other := table.Channels[1].Subscriptions[0]; other.Shadow != nil {
			t.Errorf("%q: a step without a Service has the shadow %+v", says, other.Shadow)
		}
	}
}
