package informers

import (
	"context"
	"maps"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	toolscache "k8s.io/client-go/tools/cache"
	cachetest "k8s.io/client-go/tools/cache/testing"

	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

func TestAPanicInATransformOrHandlerCostsOnlyItsObject(t *testing.T) {
	source := cachetest.NewFakeControllerSource()
	defer source.Shutdown()
	for _, name := range []string{"transform", "handler", "fine"} {
		source.Add(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}, Data: map[string]string{"all": "there"}})
	}
	i, before := New(source, &corev1.ConfigMap{}, 0, nil), panics.Count()
	err := i.SetTransform(func(o any) (any, error) {
		if o.(*corev1.ConfigMap).Name == "transform" {
			panic(panics.Injected{})
		}
		return &corev1.ConfigMap{ObjectMeta: o.(*corev1.ConfigMap).ObjectMeta}, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	seen := make(map[string]string)
	added, err := i.AddEventHandlerWithOptions(toolscache.ResourceEventHandlerFuncs{AddFunc: func(o any) {
		m := o.(*corev1.ConfigMap)
		if m.Name == "handler" {
			panic(panics.Injected{})
		}
		seen[m.Name] = m.Data["all"]
	}}, toolscache.HandlerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { i.RunWithContext(ctx) })
	toolscache.WaitForCacheSync(ctx.Done(), added.HasSynced)
	stop()
	running.Wait()
	if want := map[string]string{"transform": "there", "fine": ""}; !maps.Equal(seen, want) || panics.Count()-before != 2 {
		t.Errorf("the handler has seen %v, and %d panics are counted; want %v and 2", seen, panics.Count()-before, want)
	}
}
