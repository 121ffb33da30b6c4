package livetest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/yaml"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// createYAML creates an object in the test's namespace. It retries, because the object's CRD may have only just been installed.
func (w *world) createYAML(format string, args ...any) *unstructured.Unstructured {
	w.t.Helper()
	u := new(unstructured.Unstructured)
	if err := yaml.Unmarshal(fmt.Appendf(nil, format, args...), &u.Object); err != nil {
		w.t.Fatal(err)
	}
	u.SetNamespace(w.namespace)
	await.For(w.t, "a new "+u.GetKind(), func() error { return w.client.Create(w.t.Context(), u) })
	return u
}

func mergePatch(format string, args ...any) client.Patch {
	return client.RawPatch(types.MergePatchType, fmt.Appendf(nil, format, args...))
}

// Two JobSinks share a host name, and only one is annotated to answer late. The annotation must not apply to the other.
func TestAnnotationsAreReadFromTheObjectThatARefNames(t *testing.T) {
	w := begin(t)
	d := w.dispatcher("d-1", "127.0.0.1")
	for _, file := range []string{"jobsink.yaml", "subscription.yaml"} {
		apply(t, t.Context(), w.client, filepath.Join(knative(t), "config/core/resources", file))
	}
	var links sync.Map // answer links, keyed by request path and original event ID
	server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		id, _, _ := strings.Cut(r.Header.Get("Ce-Id"), ".")
		links.LoadOrStore(r.URL.Path+" "+id, r.Header.Get("Ce-Answerlink") != "")
		rw.WriteHeader(http.StatusAccepted)
	}))
	t.Cleanup(server.Close)
	hasLink := func(job, id string) (has bool) {
		t.Helper()
		await.For(t, "event "+id+" at "+job, func() error {
			is, came := links.Load("/" + job + " " + id)
			if has = is == true; !came {
				return fmt.Errorf("%s has not got it", job)
			}
			return nil
		})
		return has
	}

	const ref = "{ref: {apiVersion: sinks.knative.dev/v1alpha1, kind: JobSink, name: %s}}"
	jobs := make(map[string]*unstructured.Unstructured)
	for name, annotations := range map[string]string{"late": "{sidestep.dev/answers-within: 1h, other: x}", "plain": "{}"} {
		jobs[name] = w.createYAML("{apiVersion: sinks.knative.dev/v1alpha1, kind: JobSink, metadata: {name: %s, annotations: %s}, spec: {}}", name, annotations)
		if err := w.client.Status().Patch(t.Context(), jobs[name], mergePatch(`{"status": {"address": {"url": "%s/%s"}}}`, server.URL, name)); err != nil {
			t.Fatal(err)
		}
		u := w.createYAML("{apiVersion: messaging.knative.dev/v1, kind: Subscription, metadata: {name: %s}, spec: {subscriber: "+ref+"}}", name, name)
		s := subscriber(t, string(u.GetUID()), server.URL+"/"+name)
		s.Name = &name
		w.make(name, v1alpha1.SidestepChannelSpec{})
		w.subscribe(name, s)
		await.For(t, "the subscription", w.subscribed(name, string(s.UID), corev1.ConditionTrue, ""))
		d.post(name, "first")
	}
	if late, plain := hasLink("late", "first"), hasLink("plain", "first"); !late || plain {
		t.Errorf("the annotated JobSink has got a link: %t, the other: %t", late, plain)
	}

	w.broker("b")
	w.createYAML("{apiVersion: eventing.knative.dev/v1, kind: Trigger, metadata: {name: t}, spec: {broker: b, subscriber: "+ref+"}}", "late")
	await.For(t, "the Trigger", w.triggerReady("t"))
	if d.post("b-kn-broker", "triggered"); !hasLink("late", "triggered") {
		t.Error("a Trigger's JobSink has got no link")
	}

	if err := w.client.Patch(t.Context(), jobs["late"], mergePatch(`{"metadata": {"annotations": {"sidestep.dev/answers-within": null}}}`)); err != nil {
		t.Fatal(err)
	}
	sent := 0
	await.For(t, "the annotation to be taken off", func() error {
		sent++
		id := fmt.Sprint("after-", sent)
		if d.post("late", id); hasLink("late", id) {
			return fmt.Errorf("event %s still has a link", id)
		}
		return nil
	})
}

// Without backoffMax the second attempt would come after an hour.
func TestBackoffMaxLimitsThePause(t *testing.T) {
	w := begin(t)
	d := w.dispatcher("d-1", "127.0.0.1")
	var failed, delivered sync.Map
	step := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if _, again := failed.LoadOrStore(r.Header.Get("Ce-Id"), true); again {
			delivered.Store(r.Header.Get("Ce-Id"), true)
			return
		}
		rw.WriteHeader(http.StatusInternalServerError)
	}))
	t.Cleanup(step.Close)
	const delivery = `{"retry": 1, "backoffDelay": "PT1H", "backoffMax": "PT0.1S"}`

	asKnative, err := client.New(w.as("eventing-controller", "system:masters"), client.Options{Scheme: scheme(t)})
	if err != nil {
		t.Fatal(err)
	}
	subscribers := mergePatch(`{"spec": {"subscribers": [{"uid": "a", "generation": 1, "subscriberUri": %q, "delivery": %s}]}}`, step.URL, delivery)
	if err := asKnative.Patch(t.Context(), w.make("c", v1alpha1.SidestepChannelSpec{}), subscribers); err != nil {
		t.Fatal(err)
	}
	await.For(t, "the subscription", w.subscribed("c", "a", corev1.ConditionTrue, ""))
	w.broker("b")
	w.createYAML("{apiVersion: eventing.knative.dev/v1, kind: Trigger, metadata: {name: t}, spec: {broker: b, subscriber: {uri: %q}, delivery: %s}}", step.URL, delivery)
	await.For(t, "the Trigger", w.triggerReady("t"))

	for _, channel := range []string{"c", "b-kn-broker"} {
		d.post(channel, channel)
		await.For(t, "the second attempt", func() error {
			if _, ok := delivered.Load(channel); !ok {
				return fmt.Errorf("the event of %s was not delivered", channel)
			}
			return nil
		})
	}
}

func TestAJoinOnATriggerOfAnotherClassIsWarnedOf(t *testing.T) {
	w := begin(t)
	w.createYAML("{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {name: b, annotations: {eventing.knative.dev/broker.class: Kafka}}}")
	w.createYAML(`{apiVersion: eventing.knative.dev/v1, kind: Trigger, metadata: {name: t, annotations: {sidestep.dev/join-by: orderid}},
  spec: {broker: b, subscriber: {uri: "http://step.invalid"}}}`)
	await.For(t, "a warning at the Trigger", func() error {
		var all corev1.EventList
		if err := w.client.List(t.Context(), &all, client.InNamespace(w.namespace)); err != nil {
			return err
		}
		for _, e := range all.Items {
			if e.InvolvedObject.Name == "t" && e.Reason == "JoinNotFollowed" && strings.Contains(e.Message, "Broker b is not of the class Sidestep") {
				return nil
			}
		}
		return fmt.Errorf("among %d events there is none", len(all.Items))
	})
}
