package reconcile

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// misspelt returns a message that lists the unknown fields in an owner's channelTemplate, or "" if there are none. The API server
// silently drops such fields from the channel.
func misspelt(owner *unstructured.Unstructured) string {
	template, _, _ := unstructured.NestedMap(owner.Object, "spec", "channelTemplate")
	spec, _ := template["spec"].(map[string]any)
	if template["kind"] != v1alpha1.Kind || spec == nil {
		return ""
	}
	unstructured.RemoveNestedField(spec, "delivery", "backoffMax") // valid, but decoded into SidestepChannel.BackoffMax, not the spec
	unknown := unknownFields(spec, reflect.TypeFor[v1alpha1.SidestepChannelSpec](), "spec.")
	if len(unknown) == 0 {
		return ""
	}
	return fmt.Sprintf("the channelTemplate of %s %s has fields that no SidestepChannel has, and that do nothing: %s",
		owner.GetKind(), owner.GetName(), strings.Join(unknown, ", "))
}

var unmarshaler = reflect.TypeFor[json.Unmarshaler]()

// unknownFields returns the paths of an object's fields that a struct type lacks, each with the
// field that was most likely meant.
func unknownFields(object map[string]any, t reflect.Type, path string) (unknown []string) {
	known := make(map[string]reflect.Type)
	for _, f := range reflect.VisibleFields(t) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" && name != "-" {
			known[name] = f.Type
		}
	}
	for _, name := range slices.Sorted(maps.Keys(object)) {
		is, ok := known[name]
		if !ok {
			said := path + name
			if near := notation.Nearest(name, maps.Keys(known)); near != "" {
				said += " (did you mean " + near + "?)"
			}
			unknown = append(unknown, said)
			continue
		}
		if is.Kind() == reflect.Pointer {
			is = is.Elem()
		}
		if inner, ok := object[name].(map[string]any); ok && is.Kind() == reflect.Struct && !reflect.PointerTo(is).Implements(unmarshaler) {
			unknown = append(unknown, unknownFields(inner, is, path+name+".")...)
		}
	}
	return unknown
}
