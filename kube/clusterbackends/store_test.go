package clusterbackends

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/internal/natsserver/store"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/kube/ring"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// mount creates a directory that looks like the store's Secret mounted in a pod.
func mount(t *testing.T) string {
	t.Helper()
	r, s := ring.Members("127.0.0.1"), new(corev1.Secret)
	if _, err := r.Turn(s, time.Now()); err != nil {
		t.Fatal(err)
	}
	trusted, err := r.Trusted(s)
	if err != nil {
		t.Fatal(err)
	}
	folder := t.TempDir()
	for name, content := range map[string]string{
		"password": "correct horse battery", store.CertificateFile: string(s.Data[ring.Current]),
		store.TrustFile: string(trusted), store.ModeFile: store.Required,
	} {
		if err := os.WriteFile(filepath.Join(folder, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return folder
}

func TestTheStoreIsUsedWithTLSAndByNobodyElse(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	folder, clients := mount(t), brokertest.FreeAddress(t)
	password := filepath.Join(folder, "password")
	running, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() {
		ended <- store.Run(running, store.Config{
			Dir: t.TempDir(), Name: "s-0", Listen: clients, Cluster: brokertest.FreeAddress(t), User: User,
			PasswordFile: password, Certificates: folder,
		})
	}()
	s := &Servers{Store: Store{URL: "nats://" + clients, PasswordFile: password, Replicas: 1}, Logger: slog.New(slog.DiscardHandler)}
	b, err := s.Open(ctx, backends.Spec{Kind: manifest.BackendEmbedded}, s.Logger)
	for err != nil && ctx.Err() == nil {
		b, err = s.Open(ctx, backends.Spec{Kind: manifest.BackendEmbedded}, s.Logger)
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := b.EnsureLog(ctx, backend.Log{Name: "n/c"}); err != nil {
		t.Error(err)
	}
	if err := b.Publish(ctx, "n/c", &backend.Record{Data: []byte("x")}); err != nil {
		t.Error(err)
	}
	c := natsbackend.Config{URL: s.Store.URL, User: User, PasswordFile: password}
	if nc, err := natsbackend.Dial(c, "test"); err == nil {
		nc.Close()
		t.Error("a client that does not know the certificate is served")
	}
	other := *s
	other.Store.PasswordFile = filepath.Join(mount(t), "password")
	if nc, err := other.Dial(); err == nil {
		nc.Close()
		t.Error("the certificate of somebody else is believed")
	}
	if err := b.Close(ctx); err != nil {
		t.Error(err)
	}
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
