package reconcile

import (
	"context"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/runtime/schema"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/roletest"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

type syncedInformer struct{ cache.Informer }

func (syncedInformer) HasSynced() bool { return true }

// annotatedJobs is a cache in which the objects named "job" have annotations.
type annotatedJobs struct {
	cache.Cache
	annotations map[string]string
}

func (c annotatedJobs) Get(_ context.Context, key client.ObjectKey, o client.Object, _ ...client.GetOption) error {
	if key.Name == "job" {
		o.SetAnnotations(c.annotations)
	}
	return nil
}

func TestTraps_NameEachAnnotationOfAJobSinkThatIsNoStep(t *testing.T) {
	roletest.EachAnnotation(t, func(annotations map[string]string, _ roletest.Cells) {
		r := &Reconciler{stepObjects: &stepObjects{cache: annotatedJobs{annotations: annotations}, informers: map[schema.GroupVersionKind]cache.Informer{
			{Group: "sinks.knative.dev", Version: "v1alpha1", Kind: "JobSink"}: syncedInformer{}, {Version: "v1", Kind: "Service"}: syncedInformer{},
		}}}
		own := "/" + named("c").Namespace
		for path, want := range map[string]int{own + "/job": 2, own + "/plain": 0, "/foreign/job": 0} {
			c, s, job := named("c"), sub("a", 1), &apis.URL{Scheme: "http", Host: "job-sink.knative-eventing.svc.cluster.local", Path: path}
			s.ReplyURI, s.Delivery = job, &eventingduckv1.DeliverySpec{DeadLetterSink: &duckv1.Destination{URI: job}}
			c.Spec.Subscribers, c.Status.Positions = []eventingduckv1.SubscriberSpec{s}, []v1alpha1.Position{at(v1alpha1.Active, s, -1)}
			c.Status.Backend = "nats"
			(&work{Reconciler: r, c: c}).traps(t.Context())
			got := c.Conditions().GetCondition(v1alpha1.ConditionTrapFree).GetMessage()
			for key := range annotations {
				if strings.Count(got, key+":")+strings.Count(got, key+",") != want {
					t.Errorf("%s as reply and sink: want %d warnings of %s, got %q", path, want, key, got)
				}
			}
		}
	})
}
