package livetest

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/reconcile"
)

var oneKeyWaits = regexp.MustCompile(`(?m)^sidestep_join_waiting_keys\{channel="c",.*\} 1$`)

func TestALinkWorksAgainWhenItsDeletedFlowIsAppliedUnlessItsEventWasDropped(t *testing.T) {
	w := begin(t)
	w.secrets() // the controller needs the signing key to find the answer links of events that it drops
	if err := reconcile.FillSecrets(t.Context(), w.client, w.namespace); err != nil {
		t.Fatal(err)
	}
	w.configure(map[string]string{"dispatch": "drainOnDelete: 1s"})
	d, reply := w.dispatcher("d-1", "127.0.0.1"), newLedger(t)
	for _, file := range []string{"jobsink.yaml", "subscription.yaml"} {
		apply(t, t.Context(), w.client, filepath.Join(knative(t), "config/core/resources", file))
	}
	var token atomic.Value
	step := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		_, rest, _ := strings.Cut(r.Header.Get("Ce-Answerlink"), channel.LateAnswerPath)
		token.Store(rest)
		rw.WriteHeader(http.StatusAccepted)
	}))
	t.Cleanup(step.Close)
	job := w.createYAML("{apiVersion: sinks.knative.dev/v1alpha1, kind: JobSink, metadata: {name: job, annotations: {sidestep.dev/answers-within: 1h}}, spec: {}}")
	if err := w.client.Status().Patch(t.Context(), job, mergePatch(`{"status": {"address": {"url": "%s"}}}`, step.URL)); err != nil {
		t.Fatal(err)
	}
	applyFlow := func() []client.Object {
		u := w.createYAML("{apiVersion: messaging.knative.dev/v1, kind: Subscription, metadata: {name: approve}, " +
			"spec: {subscriber: {ref: {apiVersion: sinks.knative.dev/v1alpha1, kind: JobSink, name: job}}}}")
		s, name := subscriber(t, string(u.GetUID()), step.URL), u.GetName()
		s.Name, s.ReplyURI = &name, subscriber(t, "", reply.url).SubscriberURI
		c := w.make("c", v1alpha1.SidestepChannelSpec{})
		w.subscribe("c", s)
		await.For(t, "the subscription", w.subscribed("c", string(s.UID), corev1.ConditionTrue, ""))
		return []client.Object{c, u}
	}
	waits := func() error {
		resp, err := http.Get("http://127.0.0.1:" + w.admin + "/metrics")
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		if err == nil && !oneKeyWaits.Match(text) {
			err = errors.New("the metrics have no waiting key")
		}
		return err
	}
	click := func() int {
		resp, err := http.Post(fmt.Sprint("http://", d.address, channel.LateAnswerPath, token.Load()), "", nil)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		return resp.StatusCode
	}

	user := w.user()
	// deleteFlow deletes a flow's objects, and returns the name under which the flow's undelivered event is then listed.
	deleteFlow := func(objects []client.Object) (flow string) {
		for _, o := range objects {
			if err := w.client.Delete(t.Context(), o); err != nil {
				t.Fatal(err)
			}
		}
		await.For(t, "the wait to be counted", func() error {
			all, err := user.Removed(t.Context())
			if err != nil || len(all) != 1 || all[0].Events != 1 {
				return errors.Join(err, fmt.Errorf("%+v wait", all))
			}
			flow = all[0].Name
			return nil
		})
		await.For(t, "the channel to be gone", func() error {
			err := w.client.Get(t.Context(), client.ObjectKeyFromObject(objects[0]), new(v1alpha1.SidestepChannel))
			if err == nil {
				return errors.New("it is there")
			}
			return client.IgnoreNotFound(err)
		})
		return flow
	}

	objects := applyFlow()
	d.post("c", "1")
	await.For(t, "the wait", waits)
	deleteFlow(objects)
	if status := click(); status != http.StatusServiceUnavailable {
		t.Errorf("while the flow is away its link answers %d", status)
	}
	objects = applyFlow()
	await.For(t, "the wait to be back", waits)
	if status := click(); status != http.StatusAccepted {
		t.Errorf("the link answers %d", status)
	}
	await.For(t, "the event to go on", func() error { return reply.has("1") })

	first := token.Load()
	d.post("c", "2")
	await.For(t, "the second wait", func() error {
		if token.Load() == first {
			return errors.New("the step has no second link")
		}
		return waits()
	})
	if err := user.Decide(t.Context(), deleteFlow(objects), false); err != nil {
		t.Fatal(err)
	}
	await.For(t, "the link of the dropped event to end", func() error {
		if status := click(); status != http.StatusGone {
			return fmt.Errorf("it answers %d", status)
		}
		return nil
	})
}
