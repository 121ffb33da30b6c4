package e2etest

import "testing"

// Each event waits for an approval at its answer link, and then for both branches of a Parallel nested in its Sequence.
func TestNothingAcceptedIsLostAtLinksAndJoins(t *testing.T) {
	s := newScene(t)
	s.part("end", "collect")
	s.part("approve", "approve", "--delay", "2s")
	s.part("a", "answer", "--name", "a")
	s.part("b", "answer", "--name", "b", "--delay", "300ms")
	s.part("unjoin", "unjoin")
	f := s.flowOf(`
apiVersion: v1
kind: Service
metadata: {name: approve, annotations: {sidestep.dev/answers-within: 1h}}
spec: {selector: {app: approve}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: flows.knative.dev/v1
kind: Parallel
metadata: {name: both}
spec:
  channelTemplate: {apiVersion: ` + ourVersion + `, kind: SidestepChannel, spec: {join: {within: 1h}}}
  branches:
  - {subscriber: {ref: {apiVersion: v1, kind: Service, name: a}}, delivery: ` + patient + `}
  - {subscriber: {ref: {apiVersion: v1, kind: Service, name: b}}, delivery: ` + patient + `}
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: flow}
spec:
  channelTemplate: {apiVersion: ` + ourVersion + `, kind: SidestepChannel, spec: {awaitFlows: true}}
  reply: {ref: {apiVersion: v1, kind: Service, name: end}}
  steps:
  - {ref: {apiVersion: v1, kind: Service, name: approve}, delivery: ` + patient + `}
  - {ref: {apiVersion: flows.knative.dev/v1, kind: Parallel, name: both}, delivery: ` + patient + `}
  - {ref: {apiVersion: v1, kind: Service, name: unjoin}, delivery: ` + patient + `}
`)
	s.ready("flows.knative.dev/v1", "Parallel", "both")
	f.post("--every", "50ms")
	f.flowing()
	// Kill every pod of each kind, so that the dispatcher in charge of the join is sure to be among them.
	for _, victims := range []struct{ ns, label string }{{system, dispatchers}, {f.ns, "app=b"}, {system, stores}} {
		for _, p := range f.pods(victims.ns, victims.label) {
			t.Logf("kill %s", p.Name)
			f.kill(&p)
			f.flowing()
		}
	}
	for id, a := range f.stop().Came {
		if a.Way != "(a)(b)" {
			t.Errorf("event %s went the way %q, want (a)(b)", id, a.Way)
		}
	}
}
