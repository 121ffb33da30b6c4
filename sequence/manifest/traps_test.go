package manifest_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func TestTrapsAreNamedAtTheirSteps(t *testing.T) {
	t.Parallel()
	const file = `apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: order}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {%s}}
  steps:
  - %s
  - uri: http://127.0.0.1:1/price
  - uri: http://127.0.0.1:1/ship
---
{apiVersion: v1, kind: Service, metadata: {name: approve, annotations: {sidestep.dev/address: "http://127.0.0.1:2", sidestep.dev/answers-within: 1d}}}
---
{apiVersion: v1, kind: Service, metadata: {name: once, annotations: {sidestep.dev/address: "http://127.0.0.1:3", sidestep.dev/repeatable: "false"}}}
---
{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: inner}, spec: {steps: [{uri: "http://i"}]}}
---
{apiVersion: flows.knative.dev/v1, kind: Parallel, metadata: {name: fan}, spec: {branches: [{subscriber: {uri: "http://a"}}, {subscriber: {uri: "http://b"}}]}}
---
{apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepSink, metadata: {name: out}, spec: {nats: {url: "nats://127.0.0.1:4", subject: out}}}
`
	const (
		approve = "ref: {apiVersion: v1, kind: Service, name: approve}"
		inner   = "ref: {apiVersion: flows.knative.dev/v1, kind: Sequence, name: inner}"
	)
	for _, tt := range []struct{ spec, step, want string }{
		{"", "uri: http://pay", ""},
		{"", "uri: http://127.0.0.1:3", `a step with only a uri has no annotations in files: for those of Service "once"`},
		{"", "uri: http://127.0.0.1:2/ask", `a step with only a uri has no annotations in files: for those of Service "approve"`},
		{"", "{uri: 'http://pay', delivery: {timeout: PT1S}}", "pay has no retries"},
		{"", "{uri: 'http://pay', delivery: {deadLetterSink: {uri: 'http://sink'}}}", "pay has no retries"},
		{"", "{uri: 'http://pay', delivery: {timeout: PT1S, retry: 0}}", ""},
		{"", "{ref: {apiVersion: v1, kind: Service, name: once}, delivery: {timeout: PT1S}}", ""},
		{"", inner, "the Sequence ends at this step, which is another flow, so price and the steps after it never run: add awaitFlows"},
		{"awaitFlows: true", inner, ""},
		{"awaitFlows: true", "ref: {apiVersion: flows.knative.dev/v1, kind: Parallel, name: fan}", "the Sequence ends at this step, which is another flow, so price and the steps after it never run: make it the last"},
		{"awaitFlows: true", "ref: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepSink, name: out}", "the Sequence ends at this step, which is another flow, so price and the steps after it never run: make it the last"},
		{"", approve, "a choice that is made at approve reaches only price, and not ship"},
		{"carry: [answer]", approve, ""},
	} {
		set, err := manifest.Parse("a.yaml", fmt.Appendf(nil, file, tt.spec, tt.step))
		if err != nil {
			t.Fatal(err)
		}
		if got := set.Traps(); len(got) != min(1, len(tt.want)) || tt.want != "" && !strings.HasPrefix(got.Error(), "a.yaml:7: spec.steps[0]: warning: "+tt.want) {
			t.Errorf("{%s} %s: got %q, want %q", tt.spec, tt.step, got.Error(), tt.want)
		}
	}
}

func TestAnnotationsWithoutEffectAreNamed(t *testing.T) {
	t.Parallel()
	set, err := manifest.Parse("a.yaml", []byte(`
{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: s, annotations: {sidestep.dev/deduplicate: 1h, team: a}}, spec: {steps: [{uri: "http://s"}]}}
---
{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {name: b, annotations: {sidestep.dev/dedupe: 1h, sidestep.dev/short-circuit: Never}}}
---
{apiVersion: eventing.knative.dev/v1, kind: Trigger, metadata: {name: t, annotations: {sidestep.dev/deduplicate: 1h}}, spec: {broker: b, subscriber: {uri: "http://t"}}}
`))
	if err != nil {
		t.Fatal(err)
	}
	traps := set.Traps()
	wants := []string{"on a Sequence: a flow's settings go into channelTemplate.spec", "on a Broker: it takes deduplicate, history and short-circuit", "on a Trigger: it takes join-by"}
	if len(traps) != len(wants) {
		t.Fatalf("got %v", traps)
	}
	for i, want := range wants {
		if !strings.Contains(traps[i].Message, want) {
			t.Errorf("got %q, want %q in it", traps[i].Message, want)
		}
	}
}

func TestAURIStepIsNotTakenForAServiceThatSharesItsPort(t *testing.T) {
	t.Parallel()
	set, err := manifest.Parse("a.yaml", []byte(`apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: order}
spec:
  steps:
  - {ref: {apiVersion: v1, kind: Service, name: pay}, uri: /pay}
  - uri: http://shop/ship
  - uri: http://plain
  - uri: http://shop/pay
---
{apiVersion: v1, kind: Service, metadata: {name: pay, annotations: {sidestep.dev/address: "http://shop:80", sidestep.dev/rate: 1/s}}}
---
{apiVersion: v1, kind: Service, metadata: {name: plain, annotations: {sidestep.dev/address: "http://plain"}}}
`))
	if err != nil {
		t.Fatal(err)
	}
	if got := set.Traps(); len(got) != 1 || got[0].Field != "spec.steps[3]" {
		t.Errorf("want a warning of the last step alone, got %v", got)
	}
}

func TestDeduplicateBehindABrokerWithoutItIsNamed(t *testing.T) {
	t.Parallel()
	for annotation, want := range map[string]int{"": 1, "sidestep.dev/deduplicate: 1h": 0} {
		set, err := manifest.Parse("a.yaml", []byte(`
{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {name: b, annotations: {`+annotation+`}}}
---
document: {dsl: 1.0.3, namespace: default, name: w, version: 1.0.0, metadata: {sidestep.dev/broker: b, sidestep.dev/channel: {deduplicate: 1h}}}
schedule: {on: {one: {with: {type: paid}}}}
do: [a: {set: {a: 1}}]
`))
		if err != nil {
			t.Fatal(err)
		}
		if traps := set.Traps(); len(traps) != want || want > 0 && (traps[0].Line != 4 || !strings.Contains(traps[0].Message, "starts two runs")) {
			t.Errorf("with %q: got %v", annotation, traps)
		}
	}
}
