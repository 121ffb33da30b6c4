package livetest

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/internal/inventory"
	"github.com/sidestep-dev/sidestep/kube/internal/ordershop"
	"github.com/sidestep-dev/sidestep/kube/reconcile"
)

func (w *world) stateMap() *corev1.ConfigMap {
	w.t.Helper()
	cm := new(corev1.ConfigMap)
	if err := w.client.Get(w.t.Context(), client.ObjectKey{Namespace: w.namespace, Name: clusterbackends.StateName}, cm); err != nil {
		w.t.Fatal(err)
	}
	return cm
}

// loseCluster simulates losing the cluster. Only the backends, the payloads, the signing key and sidestep-state survive.
func (w *world) loseCluster(d *running) {
	w.t.Helper()
	ctx, here := w.t.Context(), client.InNamespace(w.namespace)
	var channels v1alpha1.SidestepChannelList
	await.For(w.t, "the inventory", func() error {
		all, err := inventory.Decode(w.stateMap().BinaryData[inventory.Key])
		if err = firstError(err, w.client.List(ctx, &channels, here)); err != nil {
			return err
		}
		for _, c := range channels.Items {
			of := all.Of(w.namespace + "/" + c.Name)
			if len(of) != len(c.Status.Positions) || of[0].Paused != c.Annotations[adminapi.PausedAnnotation] ||
				c.Spec.Workflow != nil && len(of[0].Listens) != len(c.Spec.Workflow.Listens) {
				return fmt.Errorf("it has %+v for %s", of, c.Name)
			}
		}
		return nil
	})
	w.stop()
	d.kill()
	w.gone(d.name)
	for _, c := range channels.Items {
		if err := w.client.Patch(ctx, &c, client.RawPatch(types.MergePatchType, []byte(`{"metadata": {"finalizers": null}}`))); err != nil {
			w.t.Fatal(err)
		}
	}
	for _, kind := range []client.Object{new(corev1.Service), new(v1alpha1.SidestepChannel), new(v1alpha1.SidestepWorkflow), new(eventingv1.Broker)} {
		if err := w.client.DeleteAllOf(ctx, kind, here); err != nil {
			w.t.Fatal(err)
		}
	}
}

// unowned waits until the report of events that no subscription owns contains want. If want is "", the report must be empty.
func (w *world) unowned(want string) {
	w.t.Helper()
	await.For(w.t, "the unowned events", func() error {
		if got := w.stateMap().Annotations["sidestep.dev/unowned"]; !strings.Contains(got, want) || want == "" && got != "" {
			return fmt.Errorf("they are %q, want %q", got, want)
		}
		return nil
	})
}

// through returns a client that sends every request to a dispatcher, like the dispatchers' Service.
func through(d func() *running) *http.Client {
	return &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, d().address)
	}}}
}

func TestRestoredFlowsGoOnWithTheirRuns(t *testing.T) {
	w := begin(t)
	d := w.dispatcher("d-1", "127.0.0.1")
	var serving atomic.Pointer[running]
	serving.Store(d)
	decided, decide := context.WithCancel(t.Context())
	defer decide()
	shop := &ordershop.Shop{Orders: 9, Client: through(serving.Load), Every: time.Millisecond, Think: func(context.Context) { <-decided.Done() }}
	server := httptest.NewServer(shop)
	defer server.Close()
	flows := func(version int) string {
		w.workflow("order", ordershop.Order(server.URL, version))
		w.broker("news")
		w.workflow("refund", ordershop.Refund(server.URL))
		return w.workflowSays("order", "").Status.Address.URL.String()
	}
	l := newLedger(t)
	subscribe := func(uid string) {
		s := subscriber(t, uid, l.url)
		s.Name = new("step")
		w.subscribe("c", s)
		await.For(t, "the subscription", w.subscribed("c", uid, corev1.ConditionTrue, ""))
	}
	shop.Workflow = flows(1)
	shop.Broker = w.get("news-kn-broker").Status.Address.URL.String()
	w.inBackground(func(ctx context.Context) error { shop.Run(ctx); return nil })
	await.For(t, "all orders to ask", func() bool { return shop.Report().Asked == shop.Orders })
	w.annotate(w.make("c", v1alpha1.SidestepChannelSpec{Partitions: 3}), adminapi.PausedAnnotation, "true")
	subscribe("old")
	ids := strings.Fields("a b c d e f")
	for _, id := range ids {
		if status := d.postData("c", id, large); status != http.StatusAccepted {
			t.Fatal("answered", status)
		}
	}

	w.loseCluster(d)
	w.controller()
	serving.Store(w.dispatcher("d-2", "127.0.0.2"))
	flows(2) // restore the flows at version 2, which lacks the event filter that the waiting runs use
	w.unowned(w.namespace + "/c, subscription step: 6 records")
	await.For(t, "the pause", w.condition("order", v1alpha1.ConditionRestored, corev1.ConditionFalse, "AwaitsFlows"))
	decide()

	// The log must survive if its channel is created and deleted again before the subscription is restored.
	w.make("c", v1alpha1.SidestepChannelSpec{})
	await.For(t, "the warning", w.condition("c", v1alpha1.ConditionRestored, corev1.ConditionFalse, "EventsUnowned"))
	w.awaitGone("c", true)
	// Delete the Services here, because the garbage collector is slow to do it.
	if err := w.client.DeleteAllOf(t.Context(), new(corev1.Service), client.InNamespace(w.namespace)); err != nil {
		t.Fatal(err)
	}
	if n := shop.Report().Ended; n > 0 {
		t.Errorf("%d orders have ended before all flows were back", n)
	}
	w.make("c", v1alpha1.SidestepChannelSpec{})
	subscribe("new")
	w.unowned("")
	await.For(t, "all orders to end", func() bool { return shop.Report().Ended == shop.Orders })
	if wrong := shop.Report().Wrong; len(wrong) > 0 {
		t.Error(strings.Join(wrong, "\n"))
	}
	if l.has("a") == nil {
		t.Error("the restore has ended a pause")
	}
	w.configure(natsData("nats://a:1"))
	await.For(t, "the adopted group to move", w.at("c", natsID("nats://a:1")))
	w.annotate(w.get("c"), adminapi.PausedAnnotation, "")
	w.delivered(l, ids)
}

func TestRunsThatNoFlowOwnsAreListedAndTakeNoAnswer(t *testing.T) {
	w := begin(t)
	w.secrets()
	if err := reconcile.FillSecrets(t.Context(), w.client, w.namespace); err != nil {
		t.Fatal(err)
	}
	d := w.dispatcher("d-1", "127.0.0.1")
	var link atomic.Value
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		link.Store(r.Header.Get("Sidestep-Answer-Link"))
		w.WriteHeader(http.StatusAccepted)
	}))
	defer server.Close()
	file := definition("", "do: [{ask: {metadata: {sidestep.dev/answers-within: 2h}, call: http, with: {method: post, endpoint: '"+server.URL+"'}}}]")
	w.workflow("ask", file)
	w.workflowSays("ask", "")
	d.expect("ask", "{}", "202")
	await.For(t, "the run to wait", func() bool { return link.Load() != nil && w.aside(sidelog.JoinJournal) > 0 })
	w.loseCluster(d)
	w.configMap(clusterbackends.StateName, nil)
	w.controller()
	d = w.dispatcher("d-2", "127.0.0.2")
	w.workflow("ask", file)
	own := w.workflowSays("ask", "")
	answer := func(want int) {
		t.Helper()
		res, err := through(func() *running { return d }).Post(link.Load().(string), "application/json", strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		if res.Body.Close(); res.StatusCode != want {
			t.Errorf("the link says %d, want %d", res.StatusCode, want)
		}
	}
	w.unowned("/ask, subscription unknown: ")
	answer(http.StatusServiceUnavailable)
	w.annotate(w.stateMap(), "sidestep.dev/drop-unowned", w.namespace+"/*")
	w.unowned("")
	answer(http.StatusGone)
	groups, err := w.backend.(backend.Lister).Groups(t.Context())
	if left := groups[w.namespace+"/ask"]; len(left) != 1 || left[0] != string(own.UID) {
		t.Errorf("the groups %v are left, want that of the new workflow: %v", left, err)
	}
}
