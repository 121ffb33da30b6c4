package installation

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/ring"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

func TestHistoryIsOnWhereItCanWorkAndNoPodStaysPending(t *testing.T) {
	i, ctx := install(t), t.Context()
	named := func(name string) metav1.ObjectMeta { return metav1.ObjectMeta{Namespace: "sys", Name: name} }
	state, set := &corev1.ConfigMap{ObjectMeta: named(clusterbackends.StateName)}, &appsv1.StatefulSet{ObjectMeta: named(historyName)}
	i.make(state)
	s := &System{Reader: i, Client: i, Namespace: "sys", Events: new(events.FakeRecorder), Logger: slog.New(slog.DiscardHandler)}
	pod := &historyPod{client: i, namespace: "sys", now: func() time.Time { return i.now }}
	set.Spec.Replicas = new(int32(1))
	want := func(when string, replicas int32, off string) {
		t.Helper()
		if err := s.decideHistory(ctx, pod); err != nil {
			t.Fatalf("%s: %v", when, err)
		}
		for _, o := range []client.Object{state, set} {
			_ = i.Get(ctx, client.ObjectKeyFromObject(o), o)
		}
		if got := clusterbackends.HistoryOff(state); *set.Spec.Replicas != replicas || !strings.Contains(got, off) || off == "" && got != "" {
			t.Errorf("%s: %d pods, off for %q; want %d, %q", when, *set.Spec.Replicas, got, replicas, off)
		}
	}
	want("not installed", 1, "no StatefulSet")
	i.make(set)
	want("installed", 1, "")
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: named(historyClaim)}
	i.make(claim)
	want("without a StorageClass", 0, "no default one")
	i.make(&storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "disk", Annotations: map[string]string{defaultClass: "true"}}})
	want("with one", 1, "")
	i.now = i.now.Add(volumeTimeout)
	want("which makes no volume", 0, "was not bound")
	i.now = i.now.Add(volumeRetry - volumeTimeout)
	want("an hour later", 1, "was not bound")

	claim.Status.Phase = corev1.ClaimBound
	if err := i.Status().Update(ctx, claim); err != nil {
		t.Fatal(err)
	}
	older := i.pod("dispatcher", "v1", StoreSecret)
	i.pod("dispatcher", "v2", historyName)
	want("during an upgrade", 1, "older release")
	i.gone(older)
	want("after it", 1, "")
	i.make(&corev1.ConfigMap{ObjectMeta: named(watch.ConfigName), Data: map[string]string{"run-history": "postgres: {url: 'postgres://db/d'}"}})
	want("with PostgreSQL", 0, "")
}

func TestTheCertificateOfHistoryIsForItsService(t *testing.T) {
	i := install(t)
	i.make(&corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "sys", Name: historyName}})
	s := i.renewed(historyName)
	c, err := ring.ParseCertificate(s.Data[ring.Current])
	if err != nil || c.Leaf.VerifyHostname(historyName) != nil || len(s.Data[TrustKey]) == 0 {
		t.Errorf("no certificate for %s, or none is trusted: %v", historyName, err)
	}
}

func TestHistoryPod_StaysStoppedForABackup(t *testing.T) {
	i, ctx := install(t), t.Context()
	named := func(name string) metav1.ObjectMeta { return metav1.ObjectMeta{Namespace: "sys", Name: name} }
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	state := &corev1.ConfigMap{ObjectMeta: named(clusterbackends.StateName)}
	set := &appsv1.StatefulSet{ObjectMeta: named(historyName), Spec: appsv1.StatefulSetSpec{Replicas: new(int32(0))}}
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: named(historyClaim)}
	i.make(state)
	i.make(set)
	i.make(claim)
	claim.Status.Phase = corev1.ClaimBound
	must(i.Status().Update(ctx, claim))
	scale := func(replicas int32) {
		t.Helper()
		set.Spec.Replicas = &replicas
		must(i.Update(ctx, set))
	}
	// want checks the history pod's replica count. It uses a new System each time, as the controller may restart during a backup.
	want := func(when string, replicas int32) {
		t.Helper()
		for range 2 {
			s := &System{Reader: i, Client: i, Namespace: "sys", Events: new(events.FakeRecorder), Logger: slog.New(slog.DiscardHandler)}
			must(s.decideHistory(ctx, &historyPod{client: i, namespace: "sys", now: time.Now}))
			must(i.Get(ctx, client.ObjectKeyFromObject(set), set))
			must(i.Get(ctx, client.ObjectKeyFromObject(state), state))
			if off := clusterbackends.HistoryOff(state); *set.Spec.Replicas != replicas || off != "" {
				t.Fatalf("%s: %d pods, off for %q; want %d, and history on", when, *set.Spec.Replicas, off, replicas)
			}
		}
	}
	want("stopped by a controller of an older release", 1)
	scale(0)
	want("stopped for a backup", 0)
	scale(3)
	want("started with the store's number of pods", 1)

	postgres := &corev1.ConfigMap{ObjectMeta: named(watch.ConfigName), Data: map[string]string{"run-history": "postgres: {url: 'postgres://db/d'}"}}
	i.make(postgres)
	want("with PostgreSQL", 0)
	scale(1)
	want("started after a backup, though not needed", 0)
	must(i.Delete(ctx, postgres))
	want("back on SQLite", 1)
	scale(0)
	want("stopped for the next backup", 0)
}
