package serve

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"
	"sigs.k8s.io/controller-runtime/pkg/cache/informertest"

	"github.com/sidestep-dev/sidestep/kube/pods"
)

// The role for reading Pods is optional, and may be granted while a dispatcher runs.
func TestPodsAreReadOnlyByWhoMayAndWantsTo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var may atomic.Bool
		api := new(fakeAPI)
		api.PrependReactor("create", "selfsubjectaccessreviews", func(a clienttesting.Action) (bool, runtime.Object, error) {
			review, _ := a.(clienttesting.CreateAction).GetObject().(*authorizationv1.SelfSubjectAccessReview)
			if r := review.Spec.ResourceAttributes; r.Verb != "watch" || r.Namespace != "" {
				t.Errorf("asked is %+v, want whether all of a kind may be watched", r)
			}
			review.Status.Allowed = may.Load()
			return true, review, nil
		})
		for _, tt := range []struct {
			name, keyFile string
			says          int
			then          bool // whether Pods are read after the role is granted
			remedy        string
		}{
			{"chains run in pods", "/etc/key", 1, true, "readPods"},
			{"no chain does", "", 0, false, "--slip-key-file"},
		} {
			may.Store(false)
			objects := new(informertest.FakeInformers)
			var log bytes.Buffer
			p := &process{Config: Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}, colocation: colocation{keyFile: tt.keyFile}}
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan error, 1)
			applied, found := 0, new(pods.Found)
			go func() {
				ended <- p.watchPods(ctx, api, func() *pods.Watcher {
					return &pods.Watcher{Cache: objects, Logger: p.Logger, Apply: func(f *pods.Found) error { applied++; found = f; return nil }}
				})
			}()
			reads := func() bool {
				for kind := range objects.InformersByGVK {
					if kind.Kind == "Pod" || kind.Kind == "EndpointSlice" {
						return true
					}
				}
				return false
			}
			time.Sleep(10 * podsPoll)
			synctest.Wait()
			if applied != 1 || reads() || strings.Count(log.String(), "200-roles-pods.yaml") != tt.says {
				t.Errorf("%s, without the role: applied %d times, Pods are read: %v, said is\n%s", tt.name, applied, reads(), &log)
			}
			service := &corev1.Service{Spec: corev1.ServiceSpec{Selector: map[string]string{"app": "a"}}}
			services, err := objects.FakeInformerFor(ctx, service)
			if err != nil {
				t.Fatal(err)
			}
			services.Add(service)
			time.Sleep(podsPoll)
			synctest.Wait()
			if len(found.Servers) != 1 || !strings.Contains(found.Servers[0].ByURL, tt.remedy) {
				t.Errorf("%s: got %+v, want a reason that names %s", tt.name, found.Servers, tt.remedy)
			}
			may.Store(true)
			time.Sleep(2 * podsPoll)
			synctest.Wait()
			if reads() != tt.then {
				t.Errorf("%s, with the role: Pods are read: %v", tt.name, reads())
			}
			cancel()
			if err := <-ended; err != nil {
				t.Error(err)
			}
		}
	})
}
