package direct

import (
	"bytes"
	"os"
	"testing"

	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/yaml"
)

// greetHost is the host of the Knative Service that testdata/greet.yaml is about.
const greetHost = "greet.default.svc.cluster.local"

// recorded returns the objects in testdata/greet.yaml, reduced to the fields that the Router's cache keeps.
func recorded(t testing.TB) (*unstructured.Unstructured, []*discoveryv1.EndpointSlice) {
	t.Helper()
	text, err := os.ReadFile("testdata/greet.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var in *unstructured.Unstructured
	var slices []*discoveryv1.EndpointSlice
	for _, doc := range bytes.Split(text, []byte("\n---\n")) {
		u := new(unstructured.Unstructured)
		json, err := yaml.YAMLToJSON(doc)
		if err == nil {
			err = u.UnmarshalJSON(json)
		}
		if err != nil {
			t.Fatal(err)
		}
		if u.GetKind() == IngressKind.Kind {
			in = kept(t, keepIngress, u)
			continue
		}
		s := new(discoveryv1.EndpointSlice)
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(u.Object, s); err != nil {
			t.Fatal(err)
		}
		slices = append(slices, kept(t, keepSlice, s))
	}
	return in, slices
}

func kept[T any](t testing.TB, transform func(any) (any, error), object T) T {
	t.Helper()
	out, err := transform(object)
	if err != nil {
		t.Fatal(err)
	}
	return out.(T)
}

// at sets the value at a path in an unstructured object. Integers in the path are list indexes.
func at(t testing.TB, v any, value any, path ...any) {
	t.Helper()
	for i, p := range path {
		last := i == len(path)-1
		switch p := p.(type) {
		case string:
			m := v.(map[string]any)
			if last {
				m[p] = value
			}
			v = m[p]
		case int:
			l := v.([]any)
			if last {
				l[p] = value
			}
			v = l[p]
		}
	}
}
