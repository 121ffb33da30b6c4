package livetest

import (
	"context"
	"errors"
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/inject"
)

// Istio uses mutual TLS only for the endpoints of a Service. The test simulates Istio by putting its label on a dispatcher.
func TestSidecarsHaveAServiceWhileDispatchersAreInIstio(t *testing.T) {
	const name, istio = "sidestep-sidecars", "security.istio.io/tlsMode"
	w := begin(t)
	theirs, empty := w.namespace+"-theirs", w.namespace+"-empty"
	for _, namespace := range []string{theirs, empty} {
		if err := w.client.Create(t.Context(), namespaceOf(namespace)); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = w.client.Delete(context.Background(), namespaceOf(namespace)) })
	}
	in := w.injector()
	in.awaitInjection() // inject a sidecar before Sidestep joins the mesh
	own := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: theirs, Name: name},
		Spec:       corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, Selector: map[string]string{"app": "pics"}, Ports: []corev1.ServicePort{{Port: 9301}}},
	}
	if err := w.client.Create(t.Context(), own); err != nil {
		t.Fatal(err)
	}
	in.made(w.asking(theirs))

	dispatcher := w.asking(system)
	dispatcher.Labels = map[string]string{"app.kubernetes.io/name": "sidestep", "app.kubernetes.io/component": "dispatcher", istio: "istio"}
	dispatcher = in.made(dispatcher)
	t.Cleanup(func() { _ = w.client.Delete(context.Background(), dispatcher, client.GracePeriodSeconds(0)) })
	s := new(corev1.Service)
	get := func() error {
		return w.client.Get(t.Context(), types.NamespacedName{Namespace: w.namespace, Name: name}, s)
	}
	await.For(t, "the Service", get)
	spec := &s.Spec
	if p := spec.Ports[0]; spec.ClusterIP != corev1.ClusterIPNone || p.Port != 9300 || *p.AppProtocol != "tcp" || !spec.PublishNotReadyAddresses ||
		fmt.Sprint(spec.Selector) != fmt.Sprint(map[string]string{inject.Label: "true", istio: "istio"}) {
		t.Errorf("the Service is %+v", spec)
	}
	if o := s.OwnerReferences; len(o) != 1 || o[0].Kind != "CustomResourceDefinition" {
		t.Errorf("it is owned by %+v, and would outlast Sidestep", o)
	}
	made := s.DeepCopy()
	if err := w.client.Delete(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	await.For(t, "the Service to be back", get)

	t.Run("the controller may write no other", func(t *testing.T) {
		controller, err := client.New(w.as("sidestep-controller"), client.Options{Scheme: scheme(t)})
		if err != nil {
			t.Fatal(err)
		}
		create := func(change func(*corev1.Service)) error {
			s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: empty, Name: name}, Spec: *made.Spec.DeepCopy()}
			change(s)
			return controller.Create(t.Context(), s, client.DryRunAll)
		}
		if err := create(func(*corev1.Service) {}); err != nil {
			t.Fatal(err)
		}
		for what, change := range map[string]func(*corev1.Service){
			"name":          func(s *corev1.Service) { s.Name = "bank" },
			"selector":      func(s *corev1.Service) { s.Spec.Selector = map[string]string{"app": "bank"} },
			"no selector":   func(s *corev1.Service) { s.Spec.Selector = nil },
			"port":          func(s *corev1.Service) { s.Spec.Ports[0].Port = 80 },
			"target port":   func(s *corev1.Service) { s.Spec.Ports[0].TargetPort = intstr.FromInt32(80) },
			"cluster IP":    func(s *corev1.Service) { s.Spec.ClusterIP, s.Spec.ClusterIPs = "", nil },
			"external IP":   func(s *corev1.Service) { s.Spec.ExternalIPs = []string{"192.0.2.1"} },
			"a second port": func(s *corev1.Service) { s.Spec.Ports = append(s.Spec.Ports, corev1.ServicePort{Name: "b", Port: 80}) },
		} {
			if err := create(change); !apierrors.IsForbidden(err) {
				t.Errorf("%s: error %v", what, err)
			}
		}
		taken := own.DeepCopy()
		taken.Spec.Selector, taken.Spec.Ports = made.Spec.Selector, made.Spec.Ports
		if err := controller.Update(t.Context(), taken, client.DryRunAll); !apierrors.IsForbidden(err) {
			t.Errorf("a change of somebody else's: error %v", err)
		}
		other := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: empty, Name: "bank"}}
		if err := controller.Delete(t.Context(), other, client.DryRunAll); !apierrors.IsForbidden(err) {
			t.Errorf("a deletion: error %v", err)
		}
	})

	leave := client.RawPatch(types.MergePatchType, fmt.Appendf(nil, `{"metadata": {"labels": {%q: null}}}`, istio))
	if err := w.client.Patch(t.Context(), dispatcher, leave); err != nil {
		t.Fatal(err)
	}
	await.For(t, "the Service to be gone", func() error {
		if err := get(); err != nil {
			return client.IgnoreNotFound(err)
		}
		return errors.New("it is there")
	})
	kept := new(corev1.Service)
	if err := w.client.Get(t.Context(), client.ObjectKeyFromObject(own), kept); err != nil || kept.ResourceVersion != own.ResourceVersion {
		t.Errorf("somebody else's Service is now %+v, error %v", kept.Spec, err)
	}
}
