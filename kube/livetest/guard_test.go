package livetest

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/direct"
)

// A dispatcher must not bypass Knative Serving's ingress if that ingress might check authorization.
func TestADispatcherSeesWhetherTheIngressAuthorizesRequests(t *testing.T) {
	const serving = "knative-serving"
	w := begin(t)
	w.roles()
	if err := w.client.Create(t.Context(), namespaceOf(serving)); err != nil && !apierrors.IsAlreadyExists(err) {
		t.Fatal(err)
	}
	named := func(name string) metav1.ObjectMeta { return metav1.ObjectMeta{Namespace: serving, Name: name} }
	labels := map[string]string{"app": "net-kourier-controller"}
	kourier := &appsv1.Deployment{ObjectMeta: named("net-kourier-controller"), Spec: appsv1.DeploymentSpec{
		Selector: &metav1.LabelSelector{MatchLabels: labels},
		Template: corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: labels},
			Spec: corev1.PodSpec{Containers: []corev1.Container{{
				Name: "controller", Image: "none", Env: []corev1.EnvVar{{Name: "KOURIER_GATEWAY_NAMESPACE", Value: "kourier-system"}},
			}}},
		},
	}}
	config := &corev1.ConfigMap{ObjectMeta: named("config-kourier")}
	role := filepath.Join("..", "..", "config", "200-roles-serving.yaml")
	remove := func(all ...client.Object) {
		for _, o := range all {
			if err := w.client.Delete(t.Context(), o); client.IgnoreNotFound(err) != nil {
				t.Error(err)
			}
		}
	}
	roles := []client.Object{
		&rbacv1.ClusterRoleBinding{ObjectMeta: metav1.ObjectMeta{Name: "sidestep-dispatcher-serving"}},
		&rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: "sidestep-dispatcher-serving"}},
	}
	defer remove(append(roles, kourier, config)...)
	remove(roles...)
	api, err := kubernetes.NewForConfig(w.as("sidestep-dispatcher"))
	if err != nil {
		t.Fatal(err)
	}
	// want waits until the given reason prevents bypassing the ingress. An empty reason means that the ingress may be bypassed.
	want := func(ingress, why string) {
		t.Helper()
		await.For(t, "what is known of "+ingress, func() error {
			guard, err := direct.LookForGuard(t.Context(), api)
			if err != nil {
				return err
			}
			err = guard(ingress + ".ingress.networking.knative.dev")
			if err != nil && why != "" && strings.Contains(err.Error(), why) || err == nil && why == "" {
				return nil
			}
			return fmt.Errorf("it is %w, want %q", err, why)
		})
	}
	want("kourier", "apply config/200-roles-serving.yaml")
	apply(t, t.Context(), w.client, role)
	want("kourier", "there is no Deployment")
	if err := w.client.Create(t.Context(), kourier); err != nil {
		t.Fatal(err)
	}
	want("kourier", "")
	want("istio", "may authorize requests")
	config.Data = map[string]string{"extauthz-host": "authorizer.default:6000"}
	if err := w.client.Create(t.Context(), config); err != nil {
		t.Fatal(err)
	}
	want("kourier", "authorizes requests")
	remove(config)
	want("kourier", "")
	was := kourier.DeepCopy()
	c := &kourier.Spec.Template.Spec.Containers[0]
	c.Env = append(c.Env, corev1.EnvVar{Name: "KOURIER_EXTAUTHZ_HOST", Value: "authorizer.default:6000"})
	if err := w.client.Patch(t.Context(), kourier, client.MergeFrom(was)); err != nil {
		t.Fatal(err)
	}
	want("kourier", "authorizes requests")
}
