package natsstore_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/natsstore"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// replicated implements storetest.Harness.Replicated with a cluster of three NATS servers.
func replicated(t *testing.T) (claimcheck.Store, func()) {
	if testing.Short() {
		t.Skip("it starts three servers")
	}
	cluster := brokertest.StartCluster(t)
	conn, err := nats.Connect(strings.Join(cluster.Addresses(), ","), nats.MaxReconnects(-1), nats.ReconnectWait(10*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(time.Second))
	if err != nil {
		t.Fatal(err)
	}
	await.For(t, "the bucket", func() error {
		_, err := js.CreateObjectStore(context.Background(), jetstream.ObjectStoreConfig{Bucket: "claims", Replicas: 3})
		return err
	})
	whole := func() error {
		stream, err := js.Stream(context.Background(), "OBJ_claims")
		if err != nil {
			return err
		}
		c := stream.CachedInfo().Cluster
		if c.Leader == "" || len(c.Replicas) != 2 || !c.Replicas[0].Current || !c.Replicas[1].Current {
			return fmt.Errorf("its leader is %q, and not all replicas are current", c.Leader)
		}
		return nil
	}
	await.For(t, "all replicas", whole)
	var s claimcheck.Store
	await.Through(t, claimcheck.ErrUnavailable, "the store", func() (err error) {
		s, err = natsstore.Open(t.Context(), conn, natsstore.Config{Bucket: "claims", Existing: true})
		return err
	})
	return s, func() {
		emptied := cluster[0]
		if conn.ConnectedAddr() == emptied.Address {
			emptied = cluster[1]
		}
		emptied.Empty(t)
		// Wait until the wiped replica has the data on disk, because the leader may report it as current too early.
		await.For(t, "the refill", func() error {
			if emptied.Bytes("OBJ_claims") < 24<<20 {
				return fmt.Errorf("%s lacks the payloads", emptied.Address)
			}
			return whole()
		})
	}
}
