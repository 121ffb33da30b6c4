package direct

import (
	"strings"

	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/kube/internal/standin"
	"github.com/sidestep-dev/sidestep/kube/pods"
)

// Labels of the objects that belong to the Services of revisions. Each revision has two Services: a
// public Service that KIngresses name, and a private Service with only the revision's pods behind it.
const (
	serviceTypeLabel = "networking.internal.knative.dev/serviceType"
	privateType      = "Private"
	revisionLabel    = "networking.internal.knative.dev/serverlessservice"
)

// ByObject returns the options for a Router's cache. The cache watches only relevant objects and drops unused fields.
func ByObject() map[client.Object]cache.ByObject {
	ofRevisions, err := labels.Parse(serviceTypeLabel + " in (Public, " + privateType + ")")
	if err != nil {
		panic(err) // the selector is a constant
	}
	return map[client.Object]cache.ByObject{
		ofKind(IngressKind):          {Transform: keepIngress},
		ofKind(AutoscalerKind):       {Transform: keepSpec("containerConcurrency")},
		ofKind(MetricKind):           {Transform: keepSpec("scrapeTarget")},
		&discoveryv1.EndpointSlice{}: {Label: ofRevisions, Transform: keepSlice},
	}
}

func ofKind(kind schema.GroupVersionKind) *unstructured.Unstructured {
	u := new(unstructured.Unstructured)
	u.SetGroupVersionKind(kind)
	return u
}

// bareObject returns a copy with only the fields that a cache needs.
func bareObject(u *unstructured.Unstructured) *unstructured.Unstructured {
	out := ofKind(u.GroupVersionKind())
	out.SetNamespace(u.GetNamespace())
	out.SetName(u.GetName())
	out.SetUID(u.GetUID())
	out.SetResourceVersion(u.GetResourceVersion())
	return out
}

// keepSpec returns a cache transform that keeps one field of an object's spec.
func keepSpec(field string) toolscache.TransformFunc {
	return func(object any) (any, error) {
		u, ok := object.(*unstructured.Unstructured)
		if !ok {
			return object, nil // tombstone of a deleted object
		}
		out := bareObject(u)
		if v, is, err := unstructured.NestedFieldNoCopy(u.Object, "spec", field); err == nil && is {
			out.Object["spec"] = map[string]any{field: v}
		}
		return out, nil
	}
}

// keepIngress is a cache transform that keeps only the fields of a KIngress that are used.
func keepIngress(object any) (any, error) {
	u, ok := object.(*unstructured.Unstructured)
	if !ok {
		return object, nil // tombstone of a deleted object
	}
	out := bareObject(u)
	out.Object["spec"], out.Object["status"] = u.Object["spec"], u.Object["status"]
	out.SetGeneration(u.GetGeneration())
	out.SetOwnerReferences(u.GetOwnerReferences())
	annotations := make(map[string]string)
	for _, name := range []string{Annotation, wakeAnnotation, classAnnotation, standin.Annotation, pods.ColocateAnnotation} {
		if v, ok := u.GetAnnotations()[name]; ok {
			annotations[name] = v
		}
	}
	if len(annotations) > 0 {
		out.SetAnnotations(annotations)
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
		ObjectMeta: metav1.ObjectMeta{
			Namespace: s.Namespace, Name: s.Name, UID: s.UID, ResourceVersion: s.ResourceVersion,
			Labels: make(map[string]string),
		},
		AddressType: s.AddressType, Ports: s.Ports,
	}
	for name, v := range s.Labels {
		if name == discoveryv1.LabelServiceName || name == serviceTypeLabel || name == revisionLabel || strings.HasPrefix(name, standin.StepLabel) {
			out.Labels[name] = v
		}
	}
	for i := range s.Endpoints {
		e := &s.Endpoints[i]
		out.Endpoints = append(out.Endpoints, discoveryv1.Endpoint{
			Addresses: e.Addresses, Conditions: discoveryv1.EndpointConditions{Ready: e.Conditions.Ready}, TargetRef: e.TargetRef,
		})
	}
	return out, nil
}
