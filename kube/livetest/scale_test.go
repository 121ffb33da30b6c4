package livetest

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/reconcile"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// The API server records who set the dispatchers' replica count, and the controller leaves a manual setting alone.
func TestTheControllerScalesUnlessSomebodyElseDoes(t *testing.T) {
	t.Run("created", func(t *testing.T) {
		scalesUnlessSomebodyElseDoes(t, func(w *world, d *appsv1.Deployment) error {
			return w.client.Create(t.Context(), d, client.FieldOwner("helm"))
		})
	})
	t.Run("applied on the server", func(t *testing.T) {
		scalesUnlessSomebodyElseDoes(t, func(w *world, d *appsv1.Deployment) error {
			d.APIVersion, d.Kind = "apps/v1", "Deployment"
			text, err := json.Marshal(d)
			return errors.Join(err, w.client.Patch(t.Context(), d, client.RawPatch(types.ApplyPatchType, text), client.FieldOwner("helm")))
		})
	})
}

func scalesUnlessSomebodyElseDoes(t *testing.T, install func(*world, *appsv1.Deployment) error) {
	w := begin(t)
	w.dispatcher("d-1", "127.0.0.1")
	d := configured[*appsv1.Deployment](t, "500-dispatcher.yaml")
	d.Namespace, d.Spec.Template.Spec.SchedulerName = w.namespace, "nobody"
	if err := install(w, d); err != nil {
		t.Fatal(err)
	}
	limits := manifest.Dispatchers{Min: 1, Max: 5}
	said := events.NewFakeRecorder(100)
	all := reconcile.NewDispatchers(w.client, w.namespace, dispatcherLabels, w.admin, w.logger)
	s := reconcile.NewScaler(w.client, w.namespace, d.Name, func() manifest.Dispatchers { return limits }, all, said, w.logger)
	now := time.Now()
	s.Now = func() time.Time { return now }
	number := func(want int32) func() error {
		return func() error {
			if err := w.client.Get(t.Context(), client.ObjectKeyFromObject(d), d); err != nil {
				return err
			}
			if *d.Spec.Replicas != want {
				return fmt.Errorf("%d replicas, want %d", *d.Spec.Replicas, want)
			}
			return nil
		}
	}
	look := func() {
		t.Helper()
		if err := s.Look(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	byHand := func(n int32) {
		t.Helper()
		scale := &autoscalingv1.Scale{ObjectMeta: metav1.ObjectMeta{Namespace: d.Namespace, Name: d.Name}, Spec: autoscalingv1.ScaleSpec{Replicas: n}}
		if err := w.client.SubResource("scale").Update(t.Context(), d, client.WithSubResourceBody(scale), client.FieldOwner("kubectl")); err != nil {
			t.Fatal(err)
		}
		now = time.Now()
	}

	// Nobody has set the replica count, so the API server defaulted it to 1.
	look()
	if len(said.Events) > 0 {
		t.Errorf("right after the installation it says %q", <-said.Events)
	}
	limits.Min = 3
	for _, how := range []func(){func() {}, func() { byHand(1) }} {
		how()
		await.For(t, "as many dispatchers as there are to be at least", func() error {
			look() // run the scaler on each poll, as it skips scaling if the Deployment has just changed
			return number(3)()
		})
	}

	byHand(4)
	await.For(t, "the controller to leave it to others", func() error {
		look() // run the scaler on each poll, as it skips scaling if the Deployment has just changed
		for len(said.Events) > 0 {
			if strings.Contains(<-said.Events, "The number was set to 4") {
				return nil
			}
		}
		return errors.New("it says nothing")
	})
	if err := number(4)(); err != nil {
		t.Errorf("although it was set by hand: %v", err)
	}
	now = now.Add(time.Hour + time.Minute)
	limits.Max = 3
	await.For(t, "the controller to scale again an hour later", func() error {
		look() // run the scaler on each poll, as it skips scaling if the Deployment has just changed
		return number(3)()
	})
}

func TestTheControllerMayScaleTheDispatchersAlone(t *testing.T) {
	w := begin(t)
	if err := w.client.Get(t.Context(), client.ObjectKey{Namespace: system, Name: "sidestep-controller"}, &appsv1.Deployment{}); err == nil {
		t.Skip("Sidestep is installed here, with the rights of its own release")
	}
	w.roles()
	api, err := kubernetes.NewForConfig(w.as("sidestep-controller"))
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		verb, subresource, name string
		want                    bool
	}{
		{"get", "", "sidestep-dispatcher", true},
		{"update", "scale", "sidestep-dispatcher", true},
		{"update", "", "sidestep-dispatcher", false},
		{"update", "scale", "eventing-controller", false},
	} {
		await.For(t, "the rights", func() error {
			review, err := api.AuthorizationV1().SelfSubjectAccessReviews().Create(t.Context(), &authorizationv1.SelfSubjectAccessReview{
				Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &authorizationv1.ResourceAttributes{
					Namespace: system, Group: "apps", Resource: "deployments", Subresource: tt.subresource, Verb: tt.verb, Name: tt.name,
				}},
			}, metav1.CreateOptions{})
			if err == nil && review.Status.Allowed != tt.want {
				err = fmt.Errorf("%+v: allowed is %v", tt, review.Status.Allowed)
			}
			return err
		})
	}
}
