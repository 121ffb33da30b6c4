package serve

import (
	"bytes"
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/stores"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/freeport"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
)

// withStoreAt implements Servers with a payload store on the NATS server at a given URL.
type withStoreAt struct {
	inMemory
	url string
}

func (s withStoreAt) Dial() (*nats.Conn, error) {
	return natsbackend.Dial(natsbackend.Config{URL: s.url}, "claims")
}

func TestResources_OpenWhileThePayloadStoreIsAway(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	address, err := freeport.Address()
	must(err)
	keys, err := claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32))
	must(err)
	other, _ := resourcesOn(t)
	state, cm := other.now().Clone(), new(corev1.ConfigMap)
	state.ClaimStores, cm.Namespace, cm.Name = []string{"nats://claims"}, "n", clusterbackends.StateName
	_, err = state.Write(cm)
	must(err)
	s := newResources(fake.NewClientBuilder().WithObjects(cm).Build(), "n", withStoreAt{url: "nats://" + address}, slog.New(slog.DiscardHandler))
	defer s.close(t.Context())
	must(s.tryOpen(t.Context(), keys, nil))

	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	running.Go(func() { s.run(ctx, func() {}) })
	n, err := server.NewServer(&server.Options{
		Host: "127.0.0.1", Port: int(netip.MustParseAddrPort(address).Port()), JetStream: true, StoreDir: t.TempDir(), NoSigs: true,
	})
	must(err)
	n.Start()
	t.Cleanup(n.Shutdown)
	await.For(t, "the bucket", func() bool {
		store, err := stores.Open(ctx, "nats://claims?url=nats://"+address, stores.Options{})
		return err == nil && store.Close() == nil
	})
	await.For(t, "the store to be used", func() bool { return s.stores.Room().PutNote(ctx, "ns", "note", nil) == nil })
}
