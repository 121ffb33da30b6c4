package payloadstores

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/freeport"
)

func startNATS(t *testing.T, dir string, port int) *server.Server {
	t.Helper()
	s, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: port, JetStream: true, StoreDir: dir, NoSigs: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Shutdown)
	if s.Start(); !s.ReadyForConnections(time.Minute) {
		t.Fatal("the server does not start")
	}
	return s
}

func TestAProcessStartsWhileTheServerOfItsStoreIsAway(t *testing.T) {
	dir, v := t.TempDir(), &folderStores{t: t}
	address, err := freeport.Address() // reserve a port, so that the server can be restarted on it
	v.must(err)
	port := int(netip.MustParseAddrPort(address).Port())
	first := startNATS(t, dir, port)
	url, other := "nats://used?url="+first.ClientURL(), "nats://other?url="+first.ClientURL()
	keys, err := claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32))
	v.must(err)
	if _, err := Open(t.Context(), other, Config{Ledger: &book{urls: []string{other}}, Keys: keys, MayBeAway: true}); !errors.Is(err, claimcheck.ErrUnavailable) {
		t.Errorf("a lost bucket: got %v, want ErrUnavailable", err)
	}
	config := Config{Ledger: new(book), Keys: keys, MayBeAway: true, NamesFlawed: func(flaw string) { t.Error(flaw) }}
	v.Stores, err = Open(t.Context(), url, config)
	v.must(err)
	claim := v.put(strings.NewReader("text"))
	v.must(v.Close())
	first.Shutdown()

	v.Stores, err = Open(t.Context(), url, config)
	v.must(err)
	defer v.Close()
	if _, err := v.room.NoticesVersion(t.Context()); !errors.Is(err, claimcheck.ErrUnavailable) {
		t.Errorf("cancellations: got %v, want ErrUnavailable", err)
	}
	if v.must(v.Use(t.Context(), url)); v.Use(t.Context(), other) == nil {
		t.Error("a store that was never reached is written to")
	}

	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	running.Go(func() { v.Run(ctx, func(context.Context, string) (time.Time, error) { return time.Time{}, nil }) })
	startNATS(t, dir, port)
	await.For(t, "the payload", func() bool {
		text, _ := v.read(claim)
		return text == "text"
	})
	v.wantPayload(v.put(strings.NewReader("new")), "new")
}
