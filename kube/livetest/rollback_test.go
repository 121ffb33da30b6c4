package livetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/reconcile"
)

// leave runs the equivalent of "controller rollback" on the test's namespace.
func (w *world) leave(letters *bytes.Buffer) (waited, written int, err error) {
	w.t.Helper()
	all, err := client.New(w.as("sidestep-controller", "system:masters"), client.Options{Scheme: scheme(w.t)})
	if err != nil {
		w.t.Fatal(err)
	}
	here := client.NewNamespacedClient(all, w.namespace) // ignore channels left by other tests
	keys, err := claimcheck.NewKeys(w.key)
	if err != nil {
		w.t.Fatal(err)
	}
	s := &reconcile.System{
		Reader: here, Client: here, Namespace: w.namespace, Servers: w.open, Keys: keys, Logger: w.logger,
		Dispatchers: reconcile.NewDispatchers(here, w.namespace, dispatcherLabels, w.admin, w.logger),
	}
	s.Prepare()
	defer func() { err = errors.Join(err, s.Close(context.WithoutCancel(w.t.Context()))) }()
	ctx, cancel := context.WithTimeout(w.t.Context(), guard)
	defer cancel()
	r := reconcile.Rollback{System: s, ClusterDomain: "cluster.local", Dispatcher: dispatcher, Letters: letters, Progress: w.t.Output()}
	return r.Run(ctx)
}

// secrets creates the installation's Secrets, including the dispatchers' signing key.
func (w *world) secrets() {
	w.t.Helper()
	for name, data := range map[string]map[string][]byte{
		reconcile.StoreSecret: nil, reconcile.SigningSecret: {reconcile.SigningKey: w.encodedKey()},
	} {
		s := &corev1.Secret{Data: data}
		s.Namespace, s.Name = w.namespace, name
		if err := w.client.Create(w.t.Context(), s); err != nil {
			w.t.Fatal(err)
		}
	}
}

// aside counts the records in the side logs whose purpose has the given prefix.
func (w *world) aside(purpose string) (n int64) {
	w.t.Helper()
	names, err := w.backend.(backend.SideKeeper).SideLogs(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	for _, name := range names {
		_, uid, is, _ := backend.ParseSideLog(name)
		if !strings.HasPrefix(is, purpose) {
			continue
		}
		lag, err := w.backend.Lag(w.t.Context(), name, uid)
		if err != nil {
			w.t.Fatal(err)
		}
		n += lag.Records
	}
	return n
}

// A rollback moves waiting events to ordinary logs, which every release can read. Each event is delivered only to the
// subscription that it was waiting for.
func TestWhatWaitsIsLeftToAnOlderRelease(t *testing.T) {
	w := begin(t)
	w.secrets()
	ds := []*running{w.dispatcher("d-1", "127.0.0.1"), w.dispatcher("d-2", "127.0.0.2")}
	away, well := newLedger(t), newLedger(t)
	bad := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "no use", http.StatusBadRequest) }))
	defer bad.Close()
	waits := subscriber(t, "a", away.url)
	retries, delay, linear := int32(10), "PT3S", eventingduckv1.BackoffPolicyLinear
	waits.Delivery = &eventingduckv1.DeliverySpec{Retry: &retries, BackoffDelay: &delay, BackoffPolicy: &linear}
	w.make("c", v1alpha1.SidestepChannelSpec{})
	w.subscribe("c", waits, subscriber(t, "b", bad.URL), subscriber(t, "c", well.url))
	for _, uid := range []string{"a", "b", "c"} {
		await.For(t, "the subscription", w.subscribed("c", uid, corev1.ConditionTrue, ""))
	}
	away.setFail(true)
	const n = 20
	var ids []string
	post := func(id string, data []byte) {
		t.Helper()
		if status := ds[len(ids)%2].postData("c", id, data); status != http.StatusAccepted {
			t.Fatalf("%s: answered %d", id, status)
		}
		ids = append(ids, id)
	}
	for i := range n - 1 {
		post(fmt.Sprint("e", i), []byte("x"))
	}
	post("large", large)
	await.For(t, "all to wait, or to be dead letters", func() error {
		if waits, kept := w.aside("retry-"), w.aside("dead-letters"); waits != n || kept != n {
			return fmt.Errorf("%d wait, %d are dead letters, want %d", waits, kept, n)
		}
		return nil
	})

	var letters bytes.Buffer
	waited, written, err := w.leave(&letters)
	if waited != n || written != n || err != nil {
		t.Fatalf("%d waited, %d dead letters, %v; want %d of each", waited, written, err, n)
	}
	if lines := strings.Count(letters.String(), "\n"); lines != n || letters.Len() < len(large) {
		t.Errorf("%d lines with %d bytes of dead letters", lines, letters.Len())
	}
	if made := w.returned(); len(made) != 1 || len(made[0].Spec.Subscribers) != 1 {
		t.Fatalf("%d channels were made for what waits, want one with one subscriber", len(made))
	}

	// From here on, an older release may run alongside these dispatchers.
	post("late", []byte("x"))
	await.For(t, "the late one to be tried", func() error { return well.has("late") })
	time.Sleep(time.Second)
	if waits := w.aside("retry-"); waits != 0 {
		t.Errorf("%d events wait where it does not look", waits)
	}
	away.setFail(false)
	w.delivered(away, ids)
	for name, l := range map[string]*ledger{"the one that was away": away, "another": well} {
		if again := l.again(); again != 0 {
			t.Errorf("%d events came again to %s", again, name)
		}
	}
	if data := away.dataOf("large"); !bytes.Equal(data, large) {
		t.Errorf("large came with %d bytes", len(data))
	}
	w.ahead.Store(int64(2 * time.Hour))
	await.For(t, "the channel that was made for them to be removed", func() error {
		made := w.returned()
		for i := range made { // touch each channel to trigger an immediate reconciliation
			touch := client.RawPatch(types.MergePatchType, fmt.Appendf(nil, `{"metadata": {"annotations": {"touched": "%d"}}}`, time.Now().Unix()))
			if err := w.client.Patch(t.Context(), &made[i], touch); client.IgnoreNotFound(err) != nil {
				return err
			}
		}
		if len(made) > 0 {
			return fmt.Errorf("%d are there", len(made))
		}
		return nil
	})
}

// returned lists the channels that the rollback created for waiting events.
func (w *world) returned() []v1alpha1.SidestepChannel {
	w.t.Helper()
	var made v1alpha1.SidestepChannelList
	if err := w.client.List(w.t.Context(), &made, client.InNamespace(w.namespace), client.HasLabels{"sidestep.dev/returned"}); err != nil {
		w.t.Fatal(err)
	}
	return made.Items
}

// Brokers block a rollback, because an older release would accept their events and lose them.
func TestBrokersKeepAnOlderReleaseAway(t *testing.T) {
	w := begin(t)
	w.secrets()
	api, err := client.New(w.as("sidestep-controller", "system:masters"), client.Options{Scheme: scheme(t)})
	if err != nil {
		t.Fatal(err)
	}
	c := &v1alpha1.SidestepChannel{Spec: v1alpha1.SidestepChannelSpec{Broker: &v1alpha1.BrokerOfChannel{Name: "main", UID: "b"}}}
	c.Namespace, c.Name = w.namespace, "main-kn-broker"
	if err := api.Create(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	_, _, err = w.leave(new(bytes.Buffer))
	if err == nil || !strings.Contains(err.Error(), w.namespace+"/main") {
		t.Errorf("error %v does not name the Broker", err)
	}
}
