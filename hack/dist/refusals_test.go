package main

import (
	"context"
	"strings"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
)

// GetClientFor serves these objects to the chart's lookup function.
func (all objects) GetClientFor(_, kind string) (dynamic.NamespaceableResourceInterface, bool, error) {
	return ofKind{all: all, kind: kind}, false, nil
}

type ofKind struct {
	dynamic.NamespaceableResourceInterface
	all  objects
	kind string
}

func (k ofKind) Get(_ context.Context, name string, _ metav1.GetOptions, _ ...string) (*unstructured.Unstructured, error) {
	if o := k.all[k.kind+" "+name]; o != nil {
		return &unstructured.Unstructured{Object: o}, nil
	}
	return nil, apierrors.NewNotFound(schema.GroupResource{Resource: k.kind}, name)
}

func TestTheChartRefusesWhatWouldHarmAnInstallation(t *testing.T) {
	t.Parallel()
	c, _, _ := charted(t)
	const one, three = "store: {replicas: 1}", "store: {replicas: 3}"
	var cluster objects
	applied := func(values string) {
		t.Helper()
		var err error
		if cluster, err = renderOn(t, cluster, c, values); err != nil {
			t.Fatal(err)
		}
	}
	refused := func(values, why string) {
		t.Helper()
		if _, err := renderOn(t, cluster, c, values); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("%s gives %v, want %s", values, err, why)
		}
	}
	applied(one)
	refused(three, "--replicas=0")
	at(cluster["StatefulSet sidestep-store"], "spec").(map[string]any)["replicas"] = 0
	cluster["PersistentVolumeClaim data-sidestep-store-2"] = map[string]any{"kind": "PersistentVolumeClaim"}
	refused(three, "data-sidestep-store-2 is left")
	delete(cluster, "PersistentVolumeClaim data-sidestep-store-2")
	applied(three)
	refused(one, "has 3 members")
	refused("store: {replicas: 3, size: 50Gi}", "--cascade=orphan")
	at(cluster["CustomResourceDefinition sidestepchannels.messaging.sidestep.dev"], "metadata").(map[string]any)["deletionTimestamp"] = "2026-01-01T00:00:00Z"
	refused(three, "is still being deleted")
}
