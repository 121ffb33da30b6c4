package livetest

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/pkg/apis"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/command"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/tunnel"
	names "github.com/sidestep-dev/sidestep/sequence"
)

// A flow and all its objects are deleted while its step is down and events are still waiting.
func TestEventsOfADeletedFlowWaitUntilSomebodyDecides(t *testing.T) {
	for name, decide := range map[string]func(w *world, user adminapi.Holder, s eventingduckv1.SubscriberSpec, name string) error{
		"to have them delivered": func(w *world, user adminapi.Holder, _ eventingduckv1.SubscriberSpec, name string) error {
			return user.Decide(w.t.Context(), name, true)
		},
		"to make the flow again": func(w *world, _ adminapi.Holder, s eventingduckv1.SubscriberSpec, _ string) error {
			w.make("c", v1alpha1.SidestepChannelSpec{})
			s.UID = "another"
			w.subscribe("c", s)
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := begin(t)
			w.configure(map[string]string{"dispatch": "drainOnDelete: 1s"})
			d, step := w.dispatcher("d-1", "127.0.0.1"), newLedger(t)
			step.setFail(true)
			c, s, name := w.make("c", v1alpha1.SidestepChannelSpec{}), patient(t, "a", step.url), "pay"
			s.Name = &name
			w.subscribe("c", s)
			await.For(t, "the subscription", w.subscribed("c", "a", corev1.ConditionTrue, ""))
			if status := d.post("c", "1"); status != 202 {
				t.Fatalf("answered %d", status)
			}
			if err := w.client.Delete(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			var all []adminapi.Removed
			user := w.user()
			await.For(t, "the event to wait", func() (err error) {
				if all, err = user.Removed(t.Context()); err == nil && (len(all) != 1 || all[0].Events != 1) {
					err = fmt.Errorf("%+v wait", all)
				}
				return err
			})
			if all[0].Name != w.namespace+"/pay" || all[0].Until == nil {
				t.Errorf("%+v waits", all[0])
			}
			await.For(t, "the channel to be gone", func() error {
				err := w.client.Get(t.Context(), client.ObjectKeyFromObject(c), new(v1alpha1.SidestepChannel))
				if err == nil {
					return errors.New("it is there")
				}
				return client.IgnoreNotFound(err)
			})
			step.setFail(false)
			if step.has("1") == nil {
				t.Fatal("it was delivered before somebody decided")
			}
			if err := decide(w, user, s, all[0].Name); err != nil {
				t.Fatal(err)
			}
			await.For(t, "the event to be delivered", func() error { return step.has("1") })
		})
	}
}

// An event waits at the first step when its Sequence is deleted. It must still pass the later steps, whose channels were empty.
func TestADeletedSequenceIsDeliveredToItsEnd(t *testing.T) {
	w := begin(t)
	w.configure(map[string]string{"dispatch": "drainOnDelete: 1s"})
	d, last := w.dispatcher("d-1", "127.0.0.1"), newLedger(t)
	var works atomic.Bool
	answering := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if !works.Load() {
			rw.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		for _, name := range []string{"ce-specversion", "ce-id", "ce-source", "ce-type"} {
			rw.Header().Set(name, r.Header.Get(name))
		}
	}))
	t.Cleanup(answering.Close)
	var channels []*v1alpha1.SidestepChannel
	for n, url := range []string{answering.URL, answering.URL + "/again", last.url} {
		name := fmt.Sprint("greet-kn-sequence-", n)
		s := patient(t, fmt.Sprint("s", n), url)
		if s.Name = &name; n < 2 {
			s.ReplyURI = apis.HTTP(names.Host(w.namespace, fmt.Sprint("greet-kn-sequence-", n+1), ""))
		}
		channels = append(channels, w.make(name, v1alpha1.SidestepChannelSpec{}))
		w.subscribe(name, s)
	}
	for n, c := range channels {
		await.For(t, "the subscription", w.subscribed(c.Name, fmt.Sprint("s", n), corev1.ConditionTrue, ""))
	}
	if status := d.post(channels[0].Name, "1"); status != 202 {
		t.Fatalf("answered %d", status)
	}
	for _, c := range channels {
		if err := w.client.Delete(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range channels {
		await.For(t, "the channel to be gone", func() error {
			err := w.client.Get(t.Context(), client.ObjectKeyFromObject(c), new(v1alpha1.SidestepChannel))
			return client.IgnoreNotFound(cmp.Or(err, errors.New("it is there")))
		})
	}
	user := w.user()
	await.For(t, "the event to wait", func() error {
		all, err := user.Removed(t.Context())
		if err == nil && (len(all) != 1 || all[0].Events != 1 || all[0].Name != w.namespace+"/greet") {
			err = fmt.Errorf("%+v wait", all)
		}
		return err
	})
	works.Store(true)
	if err := user.Decide(t.Context(), w.namespace+"/greet", true); err != nil {
		t.Fatal(err)
	}
	await.For(t, "the event to come to the last step", func() error { return last.has("1") })
}

// user returns the kubectl plugin's client for a user who may edit the namespace.
func (w *world) user() adminapi.Holder {
	w.t.Helper()
	apply(w.t, w.t.Context(), w.client, filepath.Join("..", "..", "config", "200-roles-knative.yaml"))
	account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: "user"}}
	objects := []client.Object{account}
	for _, role := range []string{"sidestep-edit", "sidestep-view"} {
		objects = append(objects, &rbacv1.RoleBinding{
			ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: role},
			RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: role},
			Subjects:   []rbacv1.Subject{{Kind: "ServiceAccount", Namespace: w.namespace, Name: account.Name}},
		})
	}
	for _, o := range objects {
		if err := w.client.Create(w.t.Context(), o); err != nil {
			w.t.Fatal(err)
		}
	}
	f, err := tunnel.Connect(w.t.Context(), command.Cluster{
		Kubeconfig: os.Getenv("KUBECONFIG"), Namespace: w.namespace, System: w.namespace, ServiceAccount: account.Name,
	})
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(f.Close)
	return f.Removed
}
