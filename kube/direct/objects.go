package direct

import (
	"maps"
	"reflect"
	"slices"
	"sync"

	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	toolscache "k8s.io/client-go/tools/cache"
)

// objects holds the parsed Kubernetes objects that routing depends on, keyed by "namespace/name".
type objects struct {
	changed func()

	mu        sync.Mutex // guards the fields below
	ingresses map[string]*ingress
	slices    map[string]*endpoints
	unlimited map[string]*bool // revisions without a concurrency limit
	counted   map[string]*bool // revisions whose pods the autoscaler scrapes
}

func newObjects(changed func()) *objects {
	return &objects{
		changed: changed, ingresses: make(map[string]*ingress), slices: make(map[string]*endpoints),
		unlimited: make(map[string]*bool), counted: make(map[string]*bool),
	}
}

func (o *objects) handler(set func(key string, object any) (news bool)) toolscache.ResourceEventHandler {
	changed := func(object any) {
		if key, err := toolscache.MetaNamespaceKeyFunc(object); err == nil && set(key, object) {
			o.changed()
		}
	}
	return toolscache.ResourceEventHandlerFuncs{
		AddFunc:    changed,
		UpdateFunc: func(_, object any) { changed(object) },
		DeleteFunc: func(object any) {
			if key, err := toolscache.DeletionHandlingMetaNamespaceKeyFunc(object); err == nil && set(key, nil) {
				o.changed()
			}
		},
	}
}

// setIngress stores a KIngress, or removes it if object is nil, and reports whether anything changed.
func (o *objects) setIngress(key string, object any) (news bool) {
	var now *ingress
	if u, ok := object.(*unstructured.Unstructured); ok {
		now = &ingress{namespace: u.GetNamespace(), name: u.GetName(), class: u.GetAnnotations()[classAnnotation], standInFacts: standInFactsOf(u)}
		now.rules, now.barred = read(u)
		now.traffic = trafficOf(u)
	}
	return set(&o.mu, o.ingresses, key, now)
}

// setSlice stores an EndpointSlice, or removes it if object is nil, and reports whether anything changed.
func (o *objects) setSlice(key string, object any) (news bool) {
	var now *endpoints
	if s, ok := object.(*discoveryv1.EndpointSlice); ok {
		now = endpointsOf(s)
		now.names = make(map[string]string)
		for _, e := range s.Endpoints {
			if e.TargetRef != nil && len(e.Addresses) > 0 {
				now.names[e.Addresses[0]] = e.TargetRef.Name
			}
		}
	}
	return set(&o.mu, o.slices, key, now)
}

// setAutoscaler records whether a revision has a concurrency limit, and setMetric records whether its pods are scraped. The
// PodAutoscaler and the Metric are both named after the revision.
func (o *objects) setAutoscaler(key string, object any) (news bool) {
	var now *bool
	if u, ok := object.(*unstructured.Unstructured); ok {
		limit, _, err := unstructured.NestedInt64(u.Object, "spec", "containerConcurrency")
		now = yes(err == nil && limit == 0)
	}
	return set(&o.mu, o.unlimited, key, now)
}

func (o *objects) setMetric(key string, object any) (news bool) {
	var now *bool
	if u, ok := object.(*unstructured.Unstructured); ok {
		target, _, err := unstructured.NestedString(u.Object, "spec", "scrapeTarget")
		now = yes(err == nil && target != "")
	}
	return set(&o.mu, o.counted, key, now)
}

// yes returns a pointer to true, or nil for false.
func yes(is bool) *bool {
	if !is {
		return nil
	}
	return &is
}

func set[T any](mu *sync.Mutex, all map[string]*T, key string, now *T) (news bool) {
	mu.Lock()
	defer mu.Unlock()
	was := all[key]
	if now == nil {
		delete(all, key)
	} else {
		all[key] = now
	}
	return !reflect.DeepEqual(was, now)
}

// podNames returns the names of all pods and activators, by IP address.
func (o *objects) podNames() map[string]string {
	o.mu.Lock()
	defer o.mu.Unlock()
	all := make(map[string]string)
	for _, s := range o.slices {
		maps.Copy(all, s.names)
	}
	return all
}

// addresses lists a revision's servers.
type addresses struct {
	pods   []string // pods that may be called without an activator
	public []string // endpoints of the revision's public Service
}

func sorted(all []string) []string {
	slices.Sort(all)
	return slices.Compact(all)
}

// find decides which hosts may be called directly, and returns their routes and the addresses of their revisions. For hosts that must go
// through the gateway, barred gives the reason.
func (o *objects) find(hosts map[string]bool, domain string, g Guard) (routes map[string][]route, at map[string]addresses, barred map[string]error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	routes, barred = find(guarded(o.ingresses, g), hosts, domain)
	at = make(map[string]addresses)
	for _, all := range routes {
		for _, w := range all {
			for _, s := range w.splits {
				at[s.service] = addresses{}
			}
		}
	}
	for _, s := range o.slices {
		if was, needed := at[s.service]; needed {
			if s.pods {
				was.pods = append(was.pods, s.addresses...)
			} else {
				was.public = append(was.public, s.addresses...)
			}
			at[s.service] = was
		}
	}
	for service, all := range at {
		if o.unlimited[service] == nil || o.counted[service] == nil {
			all.pods = nil
		}
		at[service] = addresses{sorted(all.pods), sorted(all.public)}
	}
	return routes, at, barred
}
