package eventing

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/reconcile"
)

func TestOlderDispatchersGetNoDefinitionThatTheyWouldMisread(t *testing.T) {
	const head = "do: [a: {wait: PT1S}]\ndocument:\n  {dsl: 1.0.3, namespace: n, name: w, version: 1.0.0"
	for word, rest := range map[string]string{
		"retry":      ", metadata: {sidestep.dev/retry: {retry: 1}}}",
		"keep":       ", metadata: {sidestep.dev/keep: reference}}",
		"env":        ", metadata: {sidestep.dev/env: {A: b}}}",
		"webhook":    ", metadata: {sidestep.dev/webhook: {scheme: github, secret: s}}}",
		"limit":      "}\nuse: {functions: {f: {call: http, with: {method: get, endpoint: 'http://a'}, metadata: {sidestep.dev/limit: {name: a}}}}}",
		"secrets":    "}\nuse: {secrets: [s], functions: {f: {call: openapi, with: {document: {endpoint: 'http://a'}, operationId: a, parameters: {k: '${ $secrets.s.k }'}}}}}",
		"labels":     "}\nuse: {functions: {f: {wait: PT1S, metadata: {sidestep.dev/labels: {a: b}}}}}",
		"1d":         "}\nuse: {functions: {f: {wait: 1d}}}",
		"after":      "}\nschedule: {after: PT1M}",
		"repeatable": "}\nuse: {functions: {f: {fork: {branches: [a: {wait: PT1S, metadata: {sidestep.dev/repeatable: 'false'}}]}}}}",
	} {
		var answer atomic.Value
		answer.Store(`{"workflows": true}`)
		dispatcher := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, answer.Load().(string)) }))
		t.Cleanup(dispatcher.Close)
		host, port, _ := net.SplitHostPort(dispatcher.Listener.Addr().String())
		pod := &corev1.Pod{ObjectMeta: meta("d"), Status: corev1.PodStatus{
			PodIP: host, Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}},
		}}
		w := &v1alpha1.SidestepWorkflow{ObjectMeta: meta("w"), Spec: v1alpha1.SidestepWorkflowSpec{Definition: head + "}"}}
		c := newCluster(t, pod, w)
		dispatchers := reconcile.NewDispatchers(c.api, pod.Namespace, nil, port, slog.Default())
		r := &workflows{c.brokers.Shared, Options{Upgraded: dispatchers.Upgraded, TaskLabels: dispatchers.TaskLabels}}
		applied := func() bool {
			c.run(r, "w")
			c.get(w, "w")
			return strings.Contains(c.channel("w").Spec.Workflow.Definition, word)
		}
		applied()
		w.Spec.Definition = head + rest
		if err := c.api.Update(t.Context(), w); err != nil {
			t.Fatal(err)
		}
		if applied() || !strings.Contains(w.Conditions().GetTopLevelCondition().Message, "dispatcher d is of an older release") {
			t.Errorf("%s does not wait for the upgrade: %+v", word, w.Status)
		}
		if answer.Store(`{"workflows": true, "webhooks": true, "taskLabels": true}`); !applied() {
			t.Errorf("%s waits after the upgrade: %+v", word, w.Status)
		}
	}
}

func TestWorkflow_WarnsOfAVersionThatIsNotDeployed(t *testing.T) {
	const head = "document: {dsl: 1.0.3, namespace: %s, name: w, version: 2.0.0}\ndo: "
	inner, outer := &v1alpha1.SidestepWorkflow{ObjectMeta: meta("inner")}, &v1alpha1.SidestepWorkflow{ObjectMeta: meta("outer")}
	inner.Spec.Definition = fmt.Sprintf(head+"[a: {wait: PT1S}]", inner.Namespace)
	outer.Spec.Definition = fmt.Sprintf(head+"[a: {run: {workflow: {namespace: %[1]s, name: inner, version: 1.0.0}}}]", inner.Namespace)
	c := newCluster(t, inner, outer)
	r := &workflows{Shared: c.brokers.Shared}
	c.run(r, "inner")
	c.run(r, "outer")
	c.get(outer, "outer")
	if got := outer.Conditions().GetCondition(v1alpha1.ConditionTrapFree).GetMessage(); !strings.Contains(got, `has the version "2.0.0"`) {
		t.Errorf("the condition says %q", got)
	}
}
