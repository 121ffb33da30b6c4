package livetest

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	duckv1 "knative.dev/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
	"github.com/sidestep-dev/sidestep/kube/reconcile"
)

// The controller has permission to get Sequences, but not to watch them.
func TestAKindThatMayNotBeWatchedIsSaidOnce(t *testing.T) {
	sequences := rbacv1.PolicyRule{APIGroups: []string{"flows.knative.dev"}, Resources: []string{"sequences"}, Verbs: []string{"get"}}
	role := &rbacv1.ClusterRole{}
	log := new(testlog.Buffer)
	w := beginWith(t, func(w *world) reconcile.Servers {
		apply(t, t.Context(), w.client, filepath.Join(knative(t), "config/core/resources/sequence.yaml"))
		w.rights, w.logger = w.namespace, log.Logger()
		role.Name, role.Rules = w.namespace, []rbacv1.PolicyRule{sequences, {
			APIGroups: []string{"", "apps", "autoscaling", "batch", "discovery.k8s.io", "coordination.k8s.io", "events.k8s.io", "eventing.knative.dev", "messaging.sidestep.dev"},
			Resources: []string{"*"}, Verbs: []string{"*"},
		}}
		binding := &rbacv1.ClusterRoleBinding{
			ObjectMeta: metav1.ObjectMeta{Name: w.namespace},
			RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: w.namespace},
			Subjects:   []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: "Group", Name: w.namespace}},
		}
		if err := errors.Join(w.client.Create(t.Context(), role), w.client.Create(t.Context(), binding)); err != nil {
			t.Fatal(err)
		}
		return w.servers
	})
	w.dispatcher("d-1", "127.0.0.1")
	w.broker("b")
	s := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "flows.knative.dev/v1", "kind": "Sequence", "metadata": map[string]any{"namespace": w.namespace, "name": "s"},
		"spec": map[string]any{"steps": []any{map[string]any{"uri": "http://x.example"}}},
	}}
	await.For(t, "the Sequence to be taken", func() error { return w.client.Create(t.Context(), s) })
	s.Object["status"] = map[string]any{"address": map[string]any{"url": "http://s.example"}}
	if err := w.client.Status().Update(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	to := &eventingv1.Trigger{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: "t"}}
	to.Spec.Broker, to.Spec.Subscriber.Ref = "b", &duckv1.KReference{APIVersion: "flows.knative.dev/v1", Kind: "Sequence", Name: "s"}
	if err := w.client.Create(t.Context(), to); err != nil {
		t.Fatal(err)
	}
	says := func(reason string) func() error {
		return func() error {
			is := new(eventingv1.Trigger)
			if err := w.client.Get(t.Context(), types.NamespacedName{Namespace: w.namespace, Name: "t"}, is); err != nil {
				return err
			}
			resolved := is.Status.GetCondition(eventingv1.TriggerConditionSubscriberResolved)
			if !is.Status.IsReady() || resolved.Reason != reason || reason != "" && !strings.Contains(resolved.Message, "get, list and watch for sequences.flows.knative.dev") {
				return fmt.Errorf("status %+v", is.Status)
			}
			return nil
		}
	}
	await.For(t, "the Trigger to say so", says("NotWatched"))
	role.Rules[0].Verbs = []string{"get", "list", "watch"}
	if err := w.client.Update(t.Context(), role); err != nil {
		t.Fatal(err)
	}
	await.For(t, "the Trigger to say it no more", says(""))
	if n := strings.Count(log.String(), "may not watch sequences.flows.knative.dev"); n != 1 {
		t.Errorf("the log says it %d times", n)
	}
}
