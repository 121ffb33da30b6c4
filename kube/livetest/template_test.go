package livetest

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// A misspelt field in a Sequence's channelTemplate must be reported, because the API server drops it from the channel.
func TestAMisspeltFieldOfATemplateIsSaid(t *testing.T) {
	w := begin(t)
	w.dispatcher("d-1", "127.0.0.1")
	apply(t, t.Context(), w.client, filepath.Join(knative(t), "config/core/resources/sequence.yaml"))
	spec := map[string]any{"orderring": "PerKey"}
	template := map[string]any{"apiVersion": v1alpha1.GroupVersion.String(), "kind": v1alpha1.Kind, "spec": spec}
	s := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "flows.knative.dev/v1", "kind": "Sequence", "metadata": map[string]any{"namespace": w.namespace, "name": "s"},
		"spec": map[string]any{"channelTemplate": template, "steps": []any{map[string]any{"uri": "http://x.example"}}},
	}}
	await.For(t, "the Sequence to be taken", func() error { return w.client.Create(t.Context(), s) })
	// Create the channel from the template, as Knative's controller would.
	c := &unstructured.Unstructured{Object: map[string]any{"apiVersion": template["apiVersion"], "kind": v1alpha1.Kind, "spec": spec}}
	c.SetNamespace(w.namespace)
	c.SetName("s-kn-sequence-0")
	c.SetOwnerReferences([]metav1.OwnerReference{*metav1.NewControllerRef(s, s.GroupVersionKind())})
	if err := w.client.Create(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	await.For(t, "a channel that is ready and says what is wrong", func() error {
		is := w.get(c.GetName())
		says := is.Conditions().GetCondition(v1alpha1.ConditionTemplateFollowed)
		if !is.Conditions().IsHappy() || says == nil || !strings.Contains(says.Message, "spec.orderring (did you mean ordering?)") {
			return fmt.Errorf("status %+v", is.Status)
		}
		return nil
	})
}
