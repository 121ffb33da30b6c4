package store

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/claimcheck/natsstore"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// The client stays configured for one replica, like a dispatcher that has not been replaced yet. At the end the first member
// loses its volume, so that only the new replicas remain.
func TestAStoreOfOneGrowsToThreeUnderLoad(t *testing.T) {
	long(t)
	for name, grow := range map[string]func(*testing.T, []*process){
		"the new members first": func(t *testing.T, all []*process) {
			startAll(t, all[1:]...)
			time.Sleep(20 * time.Second) // Wait two election rounds, to check that the new servers form no empty store of their own.
			startAll(t, all[0])
		},
		"killed halfway": func(t *testing.T, all []*process) {
			startAll(t, all...)
			await.For(t, "the first copy", func() bool {
				streams, _ := os.ReadDir(all[2].Dir + "/jetstream/$G/streams")
				return len(streams) > 1
			})
			for _, p := range all {
				p.kill()
			}
			startAll(t, all...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			all := processes(t, 3)
			all[0].Peers = nil
			startAll(t, all[0])
			c := clientOf(t, 1, all...)
			end := c.load(t)
			for i := range 4 {
				c.fill(t, fmt.Sprint("shop/before-", i))
			}
			c.makeLog(t, "shop/shared", "first")
			c.fill(t, "shop/shared")
			c.receive(t, "shop/shared", "first")
			holder := clientOf(t, 1, all[0]) // This client leaves a record unacked, as a dispatcher does for waiting runs.
			held, err := holder.Subscribe(t.Context(), "shop/before-0", "g", backend.Options{})
			must(t, err)
			_, err = held.Receive(t.Context())
			must(t, err)
			payload := strings.Repeat("film", 1<<20)
			payloads, err := natsstore.Open(t.Context(), c.js.Conn(), natsstore.Config{Bucket: "payloads", Timeout: time.Minute})
			must(t, err)
			must(t, payloads.Put(t.Context(), "film", strings.NewReader(payload)))

			all[0].stop(t)
			_ = holder.Close(t.Context()) // Ignore the error: the store is down, so Close cannot nack the records.
			all[0].Peers = all[1].Peers
			grow(t, all)
			c.fill(t, "shop/after")
			clientOf(t, 1, all...)
			c.awaitCopies(t)

			all[0].kill()
			must(t, os.RemoveAll(all[0].Dir))
			c.fill(t, "shop/without-the-first")
			c.readFrom(t, all[2])
			end()
			c.receiveAll(t)
			await.For(t, "the payload", func() error {
				r, err := payloads.Open(t.Context(), "film", 0, -1)
				if err != nil {
					return err
				}
				defer r.Close()
				got, err := io.ReadAll(r)
				if err == nil && string(got) != payload {
					t.Errorf("the payload has changed, and has %d of %d bytes", len(got), len(payload))
				}
				return err
			})
			await.For(t, "settled records to be removed again", func() bool {
				kept := false
				err := c.Browse(t.Context(), "shop/shared", backend.Position{}, func(*backend.Delivery) bool { kept = true; return false })
				return err == nil && !kept
			})
		})
	}
}

func TestARefilledMemberServesBesideABucketWithOneCopy(t *testing.T) {
	long(t)
	all := processes(t, 3)
	startAll(t, all...)
	var js jetstream.JetStream
	for _, p := range all {
		js = streams(t, p.Config)
	}
	holder := makeStream(t.Context(), t, js, jetstream.StreamConfig{Name: "payloads"}).CachedInfo().Cluster.Leader
	p := all[slices.IndexFunc(all, func(p *process) bool { return p.Name != holder })]
	p.kill()
	must(t, os.RemoveAll(p.Dir))
	startAll(t, p)
	(&client{js: streams(t, p.Config)}).awaitCopies(t)
}
