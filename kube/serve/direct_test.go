package serve

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	clienttesting "k8s.io/client-go/testing"

	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

// Watching ingresses needs Knative Serving, an RBAC role, and the setting for direct calls. Each may be added or removed while a
// dispatcher runs. When all three are missing, nothing is logged.
func TestIngressesAreWatchedWhereThatIsWantedPossibleAndAllowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wanted, installed, may, watched atomic.Bool
		var began int
		api := new(fakeAPI)
		api.Resources = []*metav1.APIResourceList{{
			GroupVersion: "networking.internal.knative.dev/v1alpha1",
			APIResources: []metav1.APIResource{{Name: "certificates", Kind: "Certificate"}, {Name: "ingresses", Kind: "Ingress"}},
		}}
		api.PrependReactor("get", "resource", func(clienttesting.Action) (bool, runtime.Object, error) {
			if installed.Load() {
				return false, nil, nil
			}
			return true, nil, apierrors.NewNotFound(schema.GroupResource{}, "")
		})
		api.PrependReactor("create", "selfsubjectaccessreviews", func(a clienttesting.Action) (bool, runtime.Object, error) {
			review, _ := a.(clienttesting.CreateAction).GetObject().(*authorizationv1.SelfSubjectAccessReview)
			if r := review.Spec.ResourceAttributes; r.Verb != "watch" || r.Resource != "ingresses" && r.Resource != "endpointslices" {
				t.Errorf("asked is %+v, want whether KIngresses and EndpointSlices may be watched", r)
			}
			review.Status.Allowed = may.Load()
			return true, review, nil
		})
		var log testlog.Buffer
		p := &process{Config: Config{Logger: log.Logger()}}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		var gone atomic.Pointer[context.CancelCauseFunc]
		go func() {
			defer close(ended)
			p.callDirectly(ctx, api, wanted.Load, func(ctx context.Context) error {
				began++
				watched.Store(true)
				defer watched.Store(false)
				ctx, stop := context.WithCancelCause(ctx)
				defer stop(nil)
				gone.Store(&stop)
				<-ctx.Done()
				if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
					return err
				}
				return nil
			})
		}()
		after := func(d time.Duration, what string, want bool, lines int) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if n := strings.Count(log.String(), "\n"); watched.Load() != want || n != lines {
				t.Errorf("%s: watched is %v, want %v; %d lines were logged, want %d:\n%s", what, watched.Load(), want, n, lines, &log)
			}
		}
		after(time.Hour, "not wanted", false, 0)
		wanted.Store(true)
		after(time.Hour, "without Knative Serving", false, 0)
		installed.Store(true)
		after(time.Hour, "without the role", false, 1)
		if !strings.Contains(log.String(), "200-roles-serving.yaml") {
			t.Errorf("what to do is not said: %s", &log)
		}
		may.Store(true)
		after(2*servingPoll, "with all of it", true, 1)
		wanted.Store(false)
		after(2*settingPoll, "no longer wanted", false, 1)
		wanted.Store(true)
		after(2*settingPoll, "wanted again", true, 1)
		(*gone.Load())(errNoServingRole)
		after(0, "the role was taken away", false, 2)
		after(2*servingPoll, "and given back", true, 2)
		cancel()
		<-ended
		if began != 3 {
			t.Errorf("watched %d times, want 3", began)
		}
	})
}

// Permission to watch autoscalers may be granted while a dispatcher runs.
func TestAutoscalersAreWatchedOnceTheyMayBe(t *testing.T) {
	kinds := []metav1.APIResource{
		{Name: "podautoscalers", Kind: "PodAutoscaler"},
		{Name: "podautoscalers/status", Kind: "PodAutoscaler"},
		{Name: "metrics", Kind: "Metric"},
		{Name: "metrics/status", Kind: "Metric"},
	}
	for _, tt := range []struct {
		name  string
		kinds []metav1.APIResource
		may   bool
	}{
		{"by default", kinds, false},
		{"with the role", kinds, true},
		{"of another Serving", kinds[:2], true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var may, ended atomic.Bool
			api := new(fakeAPI)
			api.PrependReactor("create", "selfsubjectaccessreviews", func(a clienttesting.Action) (bool, runtime.Object, error) {
				review, _ := a.(clienttesting.CreateAction).GetObject().(*authorizationv1.SelfSubjectAccessReview)
				review.Status.Allowed = may.Load()
				return true, review, nil
			})
			api.Resources = []*metav1.APIResourceList{{GroupVersion: "autoscaling.internal.knative.dev/v1alpha1", APIResources: tt.kinds}}
			var log testlog.Buffer
			p := &process{Config: Config{Logger: log.Logger()}}
			watch := func(ctx context.Context, autoscalers bool) error {
				if autoscalers {
					return errors.New("with autoscalers")
				}
				<-ctx.Done()
				return nil
			}
			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan struct{})
			go func() {
				defer close(done)
				if err := p.withAutoscalers(ctx, api, watch); err != nil {
					t.Errorf("%s: %v before that was allowed", tt.name, err)
				}
				ended.Store(true)
			}()
			time.Sleep(time.Hour)
			if ended.Load() || strings.Count(log.String(), "dispatcher.readAutoscalers in the Helm chart") != 1 {
				t.Errorf("%s: ended is %v; logged once should be what to do:\n%s", tt.name, ended.Load(), &log)
			}
			may.Store(tt.may)
			time.Sleep(2 * servingPoll)
			want := tt.may && len(tt.kinds) == len(kinds)
			if ended.Load() != want {
				t.Errorf("%s: ended is %v, want %v: it is to begin anew with autoscalers", tt.name, ended.Load(), want)
			}
			if want && p.withAutoscalers(ctx, api, watch) == nil {
				t.Errorf("%s: autoscalers are not watched", tt.name)
			}
			cancel()
			<-done
		})
	}
}
