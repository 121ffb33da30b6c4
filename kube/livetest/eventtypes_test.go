package livetest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	eventingv1beta3 "knative.dev/eventing/pkg/apis/eventing/v1beta3"
	"knative.dev/eventing/pkg/apis/feature"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/yaml"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

// eventTypes makes the API server serve EventTypes without Knative's conversion webhook, which is not installed.
func (w *world) eventTypes() {
	w.t.Helper()
	text, err := os.ReadFile(filepath.Join(knative(w.t), "config/core/resources/eventtype.yaml"))
	if err != nil {
		w.t.Fatal(err)
	}
	crd := new(apiextensionsv1.CustomResourceDefinition)
	if err := yaml.Unmarshal(text, crd); err != nil {
		w.t.Fatal(err)
	}
	crd.Spec.Conversion = nil
	for i := range crd.Spec.Versions {
		crd.Spec.Versions[i].Storage = crd.Spec.Versions[i].Name == eventingv1beta3.SchemeGroupVersion.Version
	}
	if err := w.client.Create(w.t.Context(), crd); err != nil && !apierrors.IsAlreadyExists(err) {
		w.t.Fatal(err)
	}
	await.For(w.t, "EventTypes to be served", func() error { return w.client.List(w.t.Context(), &eventingv1beta3.EventTypeList{}) })
}

// made lists the owner, type and source of each EventType in the namespace.
func (w *world) made() (all []string, err error) {
	var list eventingv1beta3.EventTypeList
	err = w.client.List(w.t.Context(), &list, client.InNamespace(w.namespace))
	for _, et := range list.Items {
		is := et.Spec.Reference.Kind + " " + et.Spec.Reference.Name
		for _, a := range et.Spec.Attributes {
			if a.Name == "type" || a.Name == "source" {
				is += " " + a.Value
			}
		}
		all = append(all, is)
	}
	slices.Sort(all)
	return all, err
}

func TestEventTypesAreMadeForWhatEnters(t *testing.T) {
	w := begin(t)
	w.eventTypes()
	w.configMap(watch.FeaturesName, map[string]string{feature.EvenTypeAutoCreate: "enabled"})
	d := w.dispatcher("d-1", "127.0.0.1")
	step := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		for name, value := range map[string]string{"Ce-Id": "1", "Ce-Type": "answer", "Ce-Source": "/step", "Ce-Specversion": "1.0"} {
			rw.Header().Set(name, value)
		}
		rw.WriteHeader(http.StatusOK)
	}))
	defer step.Close()
	w.broker("b")
	w.trigger("asks", "b", "t", step.URL)
	await.For(t, "the Trigger", w.triggerReady("asks"))
	w.make("plain", v1alpha1.SidestepChannelSpec{})
	for _, name := range []string{"b-kn-broker", "plain"} {
		await.For(t, name+" to take events", func() error {
			if status, err := d.send(name, "1", nil); err != nil || status != http.StatusAccepted {
				return fmt.Errorf("answered %d, %w", status, err)
			}
			return nil
		})
	}
	want := []string{"Broker b answer /step", "Broker b t s", "SidestepChannel plain t s"}
	await.For(t, "the EventTypes", func() error {
		got, err := w.made()
		if err == nil && !slices.Equal(got, want) {
			err = fmt.Errorf("there are %q, want %q", got, want)
		}
		return err
	})

	// Send from 150 distinct sources, to check that the number of EventTypes is capped.
	for i := range 150 {
		if status, err := d.sendFrom(fmt.Sprint("/orders/", i), "b-kn-broker", "1", nil); err != nil || status != http.StatusAccepted {
			t.Fatal(status, err)
		}
	}
	await.For(t, "as many as there may be", func() error {
		got, err := w.made()
		if err == nil && len(got) != 100+1 { // 100 for the Broker and 1 for the channel
			err = fmt.Errorf("there are %d", len(got))
		}
		return err
	})
}

func TestADispatcherMakesEventTypesAndNoMore(t *testing.T) {
	w := begin(t)
	w.eventTypes()
	w.roles()
	api, err := client.New(w.as("sidestep-dispatcher"), client.Options{Scheme: scheme(t)})
	if err != nil {
		t.Fatal(err)
	}
	et := &eventingv1beta3.EventType{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: "e"}}
	for _, name := range []string{"type", "source", "specversion", "id"} {
		et.Spec.Attributes = append(et.Spec.Attributes, eventingv1beta3.EventAttributeDefinition{Name: name, Required: true})
	}
	await.For(t, "an EventType to be made", func() error { return api.Create(t.Context(), et.DeepCopy()) })
	if err := api.List(t.Context(), &eventingv1beta3.EventTypeList{}, client.InNamespace(w.namespace)); err != nil {
		t.Error(err)
	}
	if err := api.Delete(t.Context(), et); !apierrors.IsForbidden(err) {
		t.Errorf("to delete it: %v", err)
	}
}
