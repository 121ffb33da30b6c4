package livetest

import (
	"maps"
	"os"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	"sigs.k8s.io/yaml"

	"github.com/sidestep-dev/sidestep/kube/inject"
)

func cpuAndMemory(cpu, memory string) corev1.ResourceList {
	return corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu), corev1.ResourceMemory: resource.MustParse(memory)}
}

// The API server accepts a pod only if its pod-level requests cover the requests of all containers, including the sidecar.
func TestPodsWithResourcesOfTheirOwnGetASidecar(t *testing.T) {
	w := begin(t)
	in := w.injector()
	in.awaitInjection()
	text, err := os.ReadFile("../inject/testdata/full.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var d appsv1.Deployment
	if err := yaml.UnmarshalStrict(text, &d); err != nil {
		t.Fatal(err)
	}
	pod := func() *corev1.Pod {
		p := &corev1.Pod{ObjectMeta: *d.Spec.Template.ObjectMeta.DeepCopy(), Spec: *d.Spec.Template.Spec.DeepCopy()}
		p.Namespace, p.GenerateName, p.Spec.SchedulerName = w.namespace, "pictures-", "nobody"
		return p
	}
	for name, tt := range map[string]struct {
		change           func(*corev1.PodSpec)
		requests, limits corev1.ResourceList
		qos              corev1.PodQOSClass
	}{
		"full": {func(*corev1.PodSpec) {}, cpuAndMemory("220m", "160Mi"), cpuAndMemory("1", "512Mi"), corev1.PodQOSBurstable},
		// The API server defaults the pod's requests to the sum of its containers' requests.
		"limits alone": {func(s *corev1.PodSpec) { s.Resources.Requests = nil }, cpuAndMemory("220m", "160Mi"), cpuAndMemory("1", "512Mi"), corev1.PodQOSBurstable},
		"guaranteed": {func(s *corev1.PodSpec) {
			s.Resources.Limits = maps.Clone(s.Resources.Requests)
		}, cpuAndMemory("220m", "160Mi"), cpuAndMemory("220m", "160Mi"), corev1.PodQOSGuaranteed},
		"room": {func(s *corev1.PodSpec) { s.Resources.Requests = cpuAndMemory("1", "256Mi") }, cpuAndMemory("1", "256Mi"), cpuAndMemory("1", "512Mi"), corev1.PodQOSBurstable},
		"tiny": {func(s *corev1.PodSpec) {
			s.Resources = &corev1.ResourceRequirements{Limits: cpuAndMemory("10m", "16Mi")}
			s.Containers[0].Resources, s.Containers[1].Resources = corev1.ResourceRequirements{}, corev1.ResourceRequirements{}
		}, cpuAndMemory("20m", "32Mi"), cpuAndMemory("20m", "32Mi"), corev1.PodQOSGuaranteed},
	} {
		t.Run(name, func(t *testing.T) {
			p := pod()
			tt.change(&p.Spec)
			if err := w.client.Create(t.Context(), p); err != nil {
				t.Fatal(err)
			}
			if err := injected(p); err != nil {
				t.Error(err)
			}
			for what, lists := range map[string][2]corev1.ResourceList{
				"requests": {p.Spec.Resources.Requests, tt.requests}, "limits": {p.Spec.Resources.Limits, tt.limits},
			} {
				if !maps.EqualFunc(lists[0], lists[1], resource.Quantity.Equal) {
					t.Errorf("the pod's %s are %v, want %v", what, lists[0], lists[1])
				}
			}
			if p.Status.QOSClass != tt.qos {
				t.Errorf("its class is %s, want %s", p.Status.QOSClass, tt.qos)
			}
		})
	}
	t.Run("too little without a sidecar", func(t *testing.T) {
		p := pod()
		p.Spec.Resources.Requests = cpuAndMemory("150m", "128Mi")
		err := w.client.Create(t.Context(), p)
		if !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), inject.ErrRefused.Error()) || !strings.Contains(err.Error(), "200m") {
			t.Errorf("error %v", err)
		}
	})
}
