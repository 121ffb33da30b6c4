package adopt

import (
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
)

// object is a Kubernetes object, or a map within one. It is untyped, so that fields of newer Knative releases are copied too.
type object map[string]any

func (o object) value(path ...string) any {
	var v any = map[string]any(o)
	for _, key := range path {
		v = asObject(v)[key]
	}
	return v
}

func asObject(v any) object {
	if o, ok := v.(object); ok {
		return o
	}
	m, _ := v.(map[string]any)
	return m
}

func (o object) at(path ...string) object { return asObject(o.value(path...)) }

func (o object) text(path ...string) string {
	s, _ := o.value(path...).(string)
	return s
}

func (o object) list(path ...string) (all []object) {
	items, _ := o.value(path...).([]any)
	for _, item := range items {
		all = append(all, asObject(item))
	}
	return all
}

// set stores a value, and creates the maps that lead to it.
func (o object) set(v any, path ...string) {
	for _, key := range path[:len(path)-1] {
		if o.at(key) == nil {
			o[key] = object{}
		}
		o = o.at(key)
	}
	o[path[len(path)-1]] = v
}

func (o object) kind() string      { return o.text("kind") }
func (o object) name() string      { return o.text("metadata", "name") }
func (o object) namespace() string { return o.text("metadata", "namespace") }

// id names the object as kubectl does.
func (o object) id() string { return strings.ToLower(o.kind()) + "/" + o.name() }

func (o object) ref() object {
	return object{"apiVersion": o["apiVersion"], "kind": o.kind(), "name": o.name()}
}

// generated reports whether Knative or Sidestep made the object for another one. They make its like for the copy too.
func (o object) generated() bool {
	return slices.ContainsFunc(o.list("metadata", "ownerReferences"), func(owner object) bool {
		return strings.Contains(owner.text("apiVersion"), ".knative.dev/") || strings.Contains(owner.text("apiVersion"), ".sidestep.dev/")
	})
}

// unready returns why the object is not ready, or "" if it is.
func (o object) unready() string {
	if o.value("status", "observedGeneration") == o.value("metadata", "generation") {
		for _, c := range o.list("status", "conditions") {
			switch {
			case c.text("type") != "Ready":
			case c.text("status") == "True":
				return ""
			default:
				return strings.TrimSpace(o.id() + " is not ready. " + c.text("message"))
			}
		}
	}
	return o.id() + " is not ready yet."
}

// clone makes a deep copy. Whole numbers become ints, because YAML would print a million as 1e+06.
func clone(v any) any {
	switch v := v.(type) {
	case object, map[string]any:
		o := object{}
		for key, field := range asObject(v) {
			o[key] = clone(field)
		}
		return o
	case []any:
		items := make([]any, len(v))
		for i := range v {
			items[i] = clone(v[i])
		}
		return items
	case float64:
		if v == math.Trunc(v) {
			return int(v)
		}
	}
	return v
}

var (
	// serverKey matches the labels and annotations that kubectl and Knative's webhook write.
	serverKey = regexp.MustCompile(`^kubectl\.kubernetes\.io/|\.knative\.dev/(creator|lastModifier)$|^eventing\.knative\.dev/broker$`)
	// trackingKey matches the labels and annotations by which Helm, Argo CD and Flux know their objects.
	trackingKey = regexp.MustCompile(`^app\.kubernetes\.io/(instance|managed-by)$|(helm\.sh|argocd\.argoproj\.io|fluxcd\.io|applyset\.kubernetes\.io)/`)
)

// manifest returns a deep copy without what the cluster fills in, and without the labels and annotations that match drop.
func (o object) manifest(drop ...*regexp.Regexp) object {
	m := object{"apiVersion": o["apiVersion"], "kind": o.kind(), "metadata": object{"name": o.name()}, "spec": clone(o.at("spec"))}
	if o.namespace() != "" {
		m.set(o.namespace(), "metadata", "namespace")
	}
	for _, field := range []string{"labels", "annotations"} {
		for key, v := range o.at("metadata", field) {
			if !serverKey.MatchString(key) && !slices.ContainsFunc(drop, func(r *regexp.Regexp) bool { return r.MatchString(key) }) {
				m.set(v, "metadata", field, key)
			}
		}
	}
	return m
}

// managed reports whether an operator or a tool for Git seems to apply the object, and so would undo an edit.
func (o object) managed() bool {
	return len(o.list("metadata", "ownerReferences")) > 0 ||
		slices.ContainsFunc(slices.Concat(o.at("metadata", "labels").keys(), o.at("metadata", "annotations").keys()), trackingKey.MatchString)
}

func (o object) keys() []string { return slices.Sorted(maps.Keys(o)) }

func named(all []object, name string) object {
	if i := slices.IndexFunc(all, func(o object) bool { return o.name() == name }); i >= 0 {
		return all[i]
	}
	return nil
}
