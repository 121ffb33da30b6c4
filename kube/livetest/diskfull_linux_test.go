package livetest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/internal/natsserver/store"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/reconcile"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func TestAFullDiskSaysSoAndEventsUnderWayEnd(t *testing.T) {
	api(t)
	disk, password := t.TempDir(), filepath.Join(t.TempDir(), "password")
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=128m"); err != nil {
		t.Skipf("mount a small tmpfs: %v", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	// An unrelated file fills most of the disk. That leaves the store 41 MiB, of which 37 MiB are for new events.
	err := errors.Join(os.WriteFile(password, []byte("correct horse battery"), 0o600), os.WriteFile(filepath.Join(disk, "other"), make([]byte, 80<<20), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	c := store.Config{Dir: disk, Name: "s-0", Listen: "127.0.0.1:" + freePort(t), Cluster: "127.0.0.1:" + freePort(t), User: clusterbackends.User, PasswordFile: password}
	w := beginWith(t, func(w *world) reconcile.Servers {
		w.inBackground(func(ctx context.Context) error { return store.Run(ctx, c) })
		return &clusterbackends.Servers{Store: clusterbackends.Store{URL: "nats://" + c.Listen, PasswordFile: password, Replicas: 1}, Logger: w.logger}
	})
	d, l := w.dispatcher("d-1", "127.0.0.1"), newLedger(t)
	for _, name := range []string{"stuck", "other"} {
		w.annotate(w.make(name, v1alpha1.SidestepChannelSpec{}), adminapi.PausedAnnotation, "true")
		s := subscriber(t, name, l.url)
		s.Name = &name
		w.subscribe(name, s)
		await.For(t, "the subscription", w.subscribed(name, name, corev1.ConditionTrue, ""))
	}
	if status := d.post("stuck", "first"); status != http.StatusAccepted {
		t.Fatal("answered", status)
	}
	b, err := w.open.Open(t.Context(), backends.Spec{Kind: manifest.BackendEmbedded}, w.logger)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close(t.Context())
	log := w.namespace + "/filler"
	_, err = b.EnsureLog(t.Context(), backend.Log{Name: log, Groups: &backend.Groups{{Name: "g"}}})
	fill := func(mib int) {
		for i := 0; i < 4*mib && err == nil; i++ {
			err = b.Publish(t.Context(), log, &backend.Record{Data: make([]byte, 256<<10)})
		}
	}
	answers := func(want int) func() error {
		return func() error {
			if got := d.post("other", "probe"); got != want {
				return fmt.Errorf("answered %d", got)
			}
			return nil
		}
	}
	fill(38)
	await.For(t, "new events to be refused", answers(http.StatusServiceUnavailable))
	await.For(t, "the condition", w.condition("other", v1alpha1.ConditionWithinQuota, corev1.ConditionFalse, "DiskFull"))
	if fill(1); err != nil {
		t.Fatal("there is no room for events under way:", err)
	}
	if fill(20); !errors.Is(err, backend.ErrFull) {
		t.Fatalf("beyond the reserve the store says %v, want that it is full", err)
	}
	w.annotate(w.get("stuck"), adminapi.PausedAnnotation, "")
	w.delivered(l, []string{"first"})
	if err := os.Remove(filepath.Join(disk, "other")); err != nil {
		t.Fatal(err)
	}
	await.For(t, "new events to be taken", answers(http.StatusAccepted))
	await.For(t, "the condition to go", func() bool { return w.get("other").Conditions().GetCondition(v1alpha1.ConditionWithinQuota) == nil })
}
