package pods

import (
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// ByObject returns the options for a Watcher's cache. The cache watches only relevant objects and drops unused fields. Every
// dispatcher holds all these objects, but for most pods it keeps only the name.
func ByObject() map[client.Object]cache.ByObject {
	// Skip the Service that each channel has. It points to the dispatchers and selects no pods.
	ours, err := labels.NewRequirement(v1alpha1.RoleLabel, selection.DoesNotExist, nil)
	if err != nil {
		panic(err) // the label is a constant
	}
	return map[client.Object]cache.ByObject{
		&corev1.Service{}: {
			Label:     labels.NewSelector().Add(*ours),
			Transform: keepService,
		},
		&discoveryv1.EndpointSlice{}: {Transform: keepSlice},
		&corev1.Pod{}: {
			Field:     fields.OneTermEqualSelector("status.phase", string(corev1.PodRunning)),
			Transform: keepPod,
		},
	}
}

// meta returns the part of an object's metadata that the cache keeps. It includes ResourceVersion, which watches need.
func meta(m *metav1.ObjectMeta, annotations, labels []string) metav1.ObjectMeta {
	return metav1.ObjectMeta{
		Namespace: m.Namespace, Name: m.Name, UID: m.UID, ResourceVersion: m.ResourceVersion,
		DeletionTimestamp: m.DeletionTimestamp,
		Annotations:       onlyKeys(m.Annotations, annotations), Labels: onlyKeys(m.Labels, labels),
	}
}

func onlyKeys(m map[string]string, keys []string) map[string]string {
	var out map[string]string
	for _, k := range keys {
		if v, ok := m[k]; ok {
			if out == nil {
				out = make(map[string]string, len(keys))
			}
			out[k] = v
		}
	}
	return out
}

// hasSelector is a placeholder for a Service's selector, as only its presence matters.
var hasSelector = map[string]string{"is": "set"}

// keepService is a cache transform that keeps only the fields of a Service that are used.
func keepService(object any) (any, error) {
	s, ok := object.(*corev1.Service)
	if !ok {
		return object, nil // tombstone of a deleted object
	}
	annotations := []string{ColocateAnnotation, directAnnotation, PayloadAnnotation, StepsAnnotation, ciliumGlobal, ciliumGlobalOld}
	out := &corev1.Service{ObjectMeta: meta(&s.ObjectMeta, annotations, []string{routeLabel, revisionLabel})}
	out.Spec.Type, out.Spec.ClusterIP = s.Spec.Type, s.Spec.ClusterIP
	out.Spec.SessionAffinity, out.Spec.InternalTrafficPolicy = s.Spec.SessionAffinity, s.Spec.InternalTrafficPolicy
	out.Spec.TrafficDistribution = s.Spec.TrafficDistribution
	if len(s.Spec.Selector) > 0 {
		out.Spec.Selector = hasSelector
	}
	for _, p := range s.Spec.Ports {
		out.Spec.Ports = append(out.Spec.Ports, corev1.ServicePort{Name: p.Name, Protocol: p.Protocol, Port: p.Port})
	}
	return out, nil
}

// keepSlice is a cache transform that keeps only the fields of an EndpointSlice that are used.
func keepSlice(object any) (any, error) {
	s, ok := object.(*discoveryv1.EndpointSlice)
	if !ok {
		return object, nil
	}
	out := &discoveryv1.EndpointSlice{
		ObjectMeta:  meta(&s.ObjectMeta, nil, []string{discoveryv1.LabelServiceName, discoveryv1.LabelManagedBy}),
		AddressType: s.AddressType,
		Ports:       s.Ports,
	}
	if isForeign(s) {
		return out, nil // only its existence matters
	}
	for i := range s.Endpoints {
		e := &s.Endpoints[i]
		if e.TargetRef == nil || e.TargetRef.Kind != podKind {
			continue
		}
		t := e.TargetRef
		out.Endpoints = append(out.Endpoints, discoveryv1.Endpoint{
			Addresses:  e.Addresses,
			Conditions: discoveryv1.EndpointConditions{Ready: e.Conditions.Ready, Terminating: e.Conditions.Terminating},
			TargetRef:  &corev1.ObjectReference{Kind: t.Kind, Namespace: t.Namespace, Name: t.Name, UID: t.UID},
			Zone:       e.Zone,
			Hints:      e.Hints,
		})
	}
	return out, nil
}

// keepPod is a cache transform that drops a Pod's unused fields. If the Pod has no sidecar, little remains: its name, its load balancing
// weight, and whether it uses a service mesh or the host network.
func keepPod(object any) (any, error) {
	p, ok := object.(*corev1.Pod)
	if !ok {
		return object, nil
	}
	c, native := sidecarOf(p)
	if c == nil {
		return keepMesh(p, &corev1.Pod{ObjectMeta: meta(&p.ObjectMeta, []string{WeightAnnotation}, nil), Spec: corev1.PodSpec{HostNetwork: p.Spec.HostNetwork}}), nil
	}
	out := &corev1.Pod{ObjectMeta: meta(&p.ObjectMeta, []string{WeightAnnotation}, []string{revisionLabel})}
	out.Spec.HostNetwork = p.Spec.HostNetwork
	kept := corev1.Container{Name: c.Name, RestartPolicy: c.RestartPolicy, Ports: c.Ports}
	if native {
		out.Spec.InitContainers = []corev1.Container{kept}
	} else {
		out.Spec.Containers = []corev1.Container{kept}
	}
	out.Status = corev1.PodStatus{Phase: p.Status.Phase, PodIP: p.Status.PodIP, PodIPs: p.Status.PodIPs, InitContainerStatuses: keepCertificate(p)}
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodReady {
			out.Status.Conditions = []corev1.PodCondition{{Type: c.Type, Status: c.Status}}
		}
	}
	return keepMesh(p, out), nil
}
