package livetest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/natsserver/store"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/reconcile"
	"github.com/sidestep-dev/sidestep/kube/secrets"
)

// A store with only one of its three servers running accepts no events. Channels report this, with a remedy, until it recovers.
func TestAStoreWithoutAMajorityIsToldOf(t *testing.T) {
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("correct horse battery"), 0o600); err != nil {
		t.Fatal(err)
	}
	members, stop := make([]store.Config, 3), make([]func(), 3)
	peers := make([]string, 3)
	for i := range members {
		peers[i] = brokertest.FreeAddress(t)
		members[i] = store.Config{
			Dir: t.TempDir(), Name: fmt.Sprintf("s-%d", i), Listen: brokertest.FreeAddress(t), Cluster: peers[i], Peers: peers,
			User: clusterbackends.User, PasswordFile: password,
		}
	}
	var start func(i int)
	w := beginWith(t, func(w *world) reconcile.Servers {
		start = func(i int) {
			stop[i] = w.inBackground(func(ctx context.Context) error { return store.Run(ctx, members[i]) })
		}
		for i := range members {
			start(i)
		}
		return &clusterbackends.Servers{
			Store:   clusterbackends.Store{URL: "nats://" + members[0].Listen, PasswordFile: password, Replicas: 3},
			Secrets: &secrets.Mirror{Reader: w.client, Namespace: w.namespace, Dir: t.TempDir(), Logger: w.logger},
			Logger:  w.logger,
		}
	})
	l := newLedger(t)
	d := w.dispatcher("d-1", "127.0.0.1")
	w.make("busy", v1alpha1.SidestepChannelSpec{})
	w.make("idle", v1alpha1.SidestepChannelSpec{}) // this channel makes no backend calls
	w.subscribe("busy", patient(t, "a", l.url))
	await.For(t, "the subscription", w.subscribed("busy", "a", corev1.ConditionTrue, ""))
	await.For(t, "the other channel", w.condition("idle", v1alpha1.ConditionBackendReady, corev1.ConditionTrue, ""))
	if status := d.post("busy", "1"); status != 202 {
		t.Fatalf("answered %d", status)
	}
	unreachable := func(want string) func() error {
		return func() error {
			resp, err := http.Get("http://127.0.0.1:" + w.admin + "/metrics")
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			text, err := io.ReadAll(resp.Body)
			if !strings.Contains(string(text), "\nsidestep_backend_unreachable "+want+"\n") {
				return fmt.Errorf("sidestep_backend_unreachable is not %s, %w", want, err)
			}
			return nil
		}
	}
	history := w.readiness("busy")

	stop[1]()
	stop[2]()
	for _, name := range []string{"busy", "idle"} {
		await.For(t, "channel "+name+" to say so", func() error {
			c := w.get(name).Conditions().GetCondition(v1alpha1.ConditionBackendReady)
			if !c.IsFalse() || c.Reason != "BackendUnavailable" || !strings.Contains(c.Message, "component=store") ||
				!strings.Contains(c.Message, "start those that are missing") {
				return fmt.Errorf("it is %+v", c)
			}
			return nil
		})
	}
	await.For(t, "the metric", unreachable("1"))

	start(1)
	start(2)
	for _, name := range []string{"busy", "idle"} {
		await.For(t, "channel "+name+" to be ready again", w.condition(name, v1alpha1.ConditionBackendReady, corev1.ConditionTrue, ""))
	}
	await.For(t, "the metric", unreachable("0"))
	await.For(t, "a new event to be taken", func() error {
		if status := d.post("busy", "2"); status != 202 {
			return fmt.Errorf("answered %d", status)
		}
		return nil
	})
	w.delivered(l, []string{"1", "2"})
	if got, want := history(), []corev1.ConditionStatus{corev1.ConditionFalse, corev1.ConditionTrue}; !slices.Equal(got, want) {
		t.Errorf("its backend was said to be ready: %v, want %v", got, want)
	}
}

// readiness records the changes of a channel's BackendReady condition, which must start out True. The returned function waits
// until it is True again, and returns the changes.
func (w *world) readiness(name string) (history func() []corev1.ConditionStatus) {
	w.t.Helper()
	c, err := client.NewWithWatch(w.conf, client.Options{Scheme: scheme(w.t)})
	if err != nil {
		w.t.Fatal(err)
	}
	from := &client.ListOptions{
		Namespace: w.namespace, FieldSelector: fields.OneTermEqualSelector("metadata.name", name),
		Raw: &metav1.ListOptions{ResourceVersion: w.get(name).ResourceVersion},
	}
	changes, err := c.Watch(w.t.Context(), &v1alpha1.SidestepChannelList{}, from)
	if err != nil {
		w.t.Fatal(err)
	}
	last, all := corev1.ConditionTrue, []corev1.ConditionStatus(nil)
	done := make(chan struct{})
	var stopped, unready atomic.Bool
	go func() {
		defer close(done)
		for change := range changes.ResultChan() {
			c, is := change.Object.(*v1alpha1.SidestepChannel)
			if !is {
				if !stopped.Load() { // ignore errors after Stop, which the client may report as a watch error
					w.t.Errorf("watching %s: %+v", name, change)
				}
				return
			}
			now := c.Conditions().GetCondition(v1alpha1.ConditionBackendReady).Status
			if now != last {
				last, all = now, append(all, now)
				unready.Store(now != corev1.ConditionTrue)
			}
		}
	}()
	return func() []corev1.ConditionStatus {
		await.For(w.t, "the watch to show that it is ready again", func() error {
			if unready.Load() {
				return errors.New("it does not")
			}
			return nil
		})
		stopped.Store(true)
		changes.Stop()
		<-done
		return all
	}
}
