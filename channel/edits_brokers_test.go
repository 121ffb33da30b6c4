//go:build !lean

package channel_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/kafkabackend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

// This test runs the scenario of TestEdits_EventsFindTheirStepInAnySimulatedEdit on NATS and on Kafka. SIDESTEP_SEEDS=N runs N
// seeds on each broker.
func TestEdits_EventsFindTheirStepOnRealBrokers(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long: it starts brokers")
	}
	t.Parallel()
	histories := uint64(3)
	if n, err := strconv.ParseUint(os.Getenv("SIDESTEP_SEEDS"), 10, 64); err == nil {
		histories = n
	}
	nats := "nats://" + brokertest.Start(t).Address
	for name, connect := range map[string]func(t *testing.T, prefix string) (backend.Backend, error){
		"NATS": func(t *testing.T, prefix string) (backend.Backend, error) {
			return natsbackend.Connect(t.Context(), natsbackend.Config{URL: nats, Prefix: prefix, Streams: 2})
		},
		"Kafka": func(t *testing.T, prefix string) (backend.Backend, error) {
			return kafkabackend.Connect(t.Context(), kafkabackend.Config{Brokers: []string{kafkabroker.Shared(t).Address}, Prefix: prefix})
		},
	} {
		for i := range histories {
			seed := 2 + i // seed 2 is a Parallel, 3 a Sequence, and 4 an ordered Sequence
			t.Run(fmt.Sprint(name, " ", seed), func(t *testing.T) {
				t.Parallel()
				b, err := connect(t, "e"+strings.ToLower(rand.Text()[:8]))
				if err != nil {
					t.Fatal(err)
				}
				w := NewWorld(t, func(c *channel.Config) { c.Backend = b })
				w.Backend = b
				defer func() {
					w.Stop()
					if err := b.Close(context.Background()); err != nil {
						t.Error(err)
					}
				}()
				e := newEdits(w, seed, 1100*time.Millisecond) // a retry delay long enough to send events to a side log
				for range 3 {
					e.round()
				}
				e.finish(200*time.Millisecond, 3*time.Minute)
			})
		}
	}
}

// round posts events that are delayed, wait at a failing or paused step, or become dead letters. Then it edits the flow twice.
// The sleeps only spread the events over the flow; the checks do not depend on them.
func (e *edits) round() {
	for _, code := range []int{0, 400, 500} {
		e.makeTrouble(code)
		e.post(0)
		e.post(2 * time.Second)
		time.Sleep(200 * time.Millisecond)
	}
	e.pauseOne()
	e.post(0)
	for range 2 {
		time.Sleep(500 * time.Millisecond)
		e.edit()
	}
}
