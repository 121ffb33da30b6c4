package natsstore

import (
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// run starts a server with a new data folder, and returns it with its port. Port -1 picks a free port.
func run(t *testing.T, port int) (s *server.Server, at int) {
	t.Helper()
	s, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: port, JetStream: true, StoreDir: t.TempDir(), NoLog: true, NoSigs: true})
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	if !s.ReadyForConnections(10 * time.Second) {
		t.Fatal("the server does not start")
	}
	t.Cleanup(func() { stop(s) })
	return s, s.Addr().(*net.TCPAddr).Port
}

func stop(s *server.Server) {
	s.Shutdown()
	s.WaitForShutdown()
}

func TestABucketIsMadeAnewWhenTheServerHasLostAll(t *testing.T) {
	srv, port := run(t, int(netip.MustParseAddrPort(brokertest.FreeAddress(t)).Port()))
	conn, err := nats.Connect(srv.ClientURL(), nats.MaxReconnects(-1), nats.ReconnectWait(10*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	opened, err := Open(t.Context(), conn, Config{Bucket: "claims"})
	if err != nil {
		t.Fatal(err)
	}
	defer opened.Close()
	s := opened.(*store)
	put := func(name string) error { return s.Put(t.Context(), name, strings.NewReader("data")) }
	if err := put("before"); err != nil {
		t.Fatal(err)
	}
	s.seen.Add(-int64(time.Minute)) // backdate the last contact by more than the allowed clock skew
	stop(srv)
	run(t, port)
	await.For(t, "a put after the loss", func() error {
		err := put("after")
		if err != nil && !errors.Is(err, claimcheck.ErrUnavailable) {
			t.Fatalf("put after the loss: %v", err)
		}
		return err
	})
	if _, err := s.Open(t.Context(), "before", 0, -1); !errors.Is(err, claimcheck.ErrNotFound) {
		t.Errorf("open what is lost: %v", err)
	}

	// If another stream has survived, a missing bucket must not be recreated: it may be damaged, and can be restored.
	if _, err := s.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "other"}); err != nil {
		t.Fatal(err)
	}
	s.seen.Add(int64(time.Minute)) // make the existing streams look much older than the last contact
	if err := s.js.DeleteStream(t.Context(), "OBJ_claims"); err != nil {
		t.Fatal(err)
	}
	if err := put("more"); !errors.Is(err, claimcheck.ErrUnavailable) || !strings.Contains(err.Error(), "stream other") {
		t.Errorf("put without the bucket: %v", err)
	}
}
