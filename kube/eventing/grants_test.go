package eventing

import (
	"context"
	"log/slog"
	"net"
	"net/http/httptest"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
	"github.com/sidestep-dev/sidestep/kube/reconcile"
	"github.com/sidestep-dev/sidestep/kube/secrets"
)

type emptyTable struct{ dispatcherstatus.Table }

func (emptyTable) Epoch() uint64                          { return 0 }
func (emptyTable) Observed() uint64                       { return 0 }
func (emptyTable) ObservedOf(...string) map[string]uint64 { return nil }

func TestAWorkflowIsNotReadyWithoutItsSecret(t *testing.T) {
	status := dispatcherstatus.NewHandler(emptyTable{})
	dispatcher := httptest.NewUnstartedServer(status)
	defer dispatcher.Close()
	host, port, _ := net.SplitHostPort(dispatcher.Listener.Addr().String())
	pod := &corev1.Pod{ObjectMeta: meta("d"), Status: corev1.PodStatus{
		PodIP: host, Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}},
	}}
	w := &v1alpha1.SidestepWorkflow{ObjectMeta: meta("w"), Spec: v1alpha1.SidestepWorkflowSpec{
		Definition: "do: [a: {wait: PT1S}]\nuse: {secrets: [stock]}\ndocument: {dsl: 1.0.3, namespace: n, name: w, version: 1.0.0}",
	}}
	c, key := newCluster(t, pod, w), client.ObjectKeyFromObject(w)
	status.Grants = func(ctx context.Context, channel string, names []string) map[string]string {
		var own v1alpha1.SidestepChannel
		if channel != key.String() || c.api.Get(ctx, key, &own) != nil {
			return nil
		}
		return (&secrets.Granted{Reader: c.api}).Remedies(ctx, own.Namespace, own.Spec.Workflow.Definition, names)
	}
	dispatcher.Start()
	r := &workflows{c.brokers.Shared, Options{Grants: reconcile.NewDispatchers(c.api, pod.Namespace, nil, port, slog.Default()).Grants}}
	after := func(err error, remedy string) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		if result, err := r.Reconcile(t.Context(), ctrl.Request{NamespacedName: key}); err != nil || result.RequeueAfter == 0 {
			t.Fatalf("it will not look again: %v", err)
		}
		c.get(w, "w")
		if ready := w.Conditions().GetTopLevelCondition(); (ready.Reason == notGranted) != (remedy != "") || !strings.Contains(ready.Message, remedy) {
			t.Errorf("Ready is %+v, want %q", ready, remedy)
		}
	}
	c.run(r, "w")
	secret := &corev1.Secret{ObjectMeta: meta("stock")}
	after(c.api.Create(t.Context(), secret), "give the Secret")
	secret.Labels = map[string]string{secrets.WorkflowLabel: "true"}
	after(c.api.Update(t.Context(), secret), "")
	after(c.api.Delete(t.Context(), secret), "make the Secret")
	if told := r.Grants(t.Context(), key, []string{"other"}); len(told) > 0 {
		t.Errorf("a caller that names an undeclared Secret learns %v", told)
	}
	after(c.api.Delete(t.Context(), pod), "make the Secret")
}
