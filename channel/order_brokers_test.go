//go:build !lean

package channel_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/kafkabackend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

// Dispatchers come and go under load. Each time they must end up sharing the partitions so that every event is stored once.
func TestOrderedChains_SeveralDispatchersStoreAnEventOnce(t *testing.T) {
	if os.Getenv("SIDESTEP_LONG") != "1" {
		t.Skip("waits for several handovers: set SIDESTEP_LONG=1")
	}
	t.Parallel()
	nats, prefix := "nats://"+brokertest.Start(t).Address, "o"+strings.ToLower(rand.Text()[:8])
	for name, connect := range map[string]func(t *testing.T) (backend.Backend, error){
		"NATS": func(t *testing.T) (backend.Backend, error) {
			return natsbackend.Connect(t.Context(), natsbackend.Config{URL: nats, Streams: 2})
		},
		"Kafka": func(t *testing.T) (backend.Backend, error) {
			return kafkabackend.Connect(t.Context(), kafkabackend.Config{Brokers: []string{kafkabroker.Shared(t).Address}, Prefix: prefix})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const steps, keys, partitions = "abcd", 12, 3
			var mu sync.Mutex
			newest, round := map[string]string{}, 0 // by step and key
			step := func(q *egress.Request) egress.Result {
				time.Sleep(20 * time.Millisecond)
				mu.Lock()
				defer mu.Unlock()
				at := q.Target.URL + " " + q.Event.Get("partitionkey")
				if q.Event.ID < newest[at] {
					t.Errorf("%s: event %s came after %s", at, q.Event.ID, newest[at])
				}
				newest[at] = q.Event.ID
				return PassOn(0)(q)
			}
			start := func() (*World, func()) {
				inner, err := connect(t)
				if err != nil {
					t.Fatal(err)
				}
				b := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
				Check(b.Add("a", inner))
				w := NewWorld(t, func(c *channel.Config) { c.Backend = b })
				w.Backend = b
				table := Steps(steps, egress.Policy{})
				for _, c := range table {
					c.Ordered, c.ShortCircuit, c.Partitions = true, channel.Always, partitions
					Check(b.Set(c.LogName(), swapbackend.Place{Home: "a", Ordered: true, Partitions: partitions}))
					w.Step(c.Subscriptions[0].Subscriber.URL, step)
				}
				w.Apply(table...)
				stop := sync.OnceFunc(func() { w.Stop(); _ = b.Close(context.Background()) })
				t.Cleanup(stop)
				return w, stop
			}
			awaitChains := func(all ...*World) {
				t.Helper()
				await.For(t, "a round of events that all dispatchers share, and that are stored once", func() error {
					var before []int
					for _, w := range all {
						before = append(before, len(w.Travels()))
					}
					round++
					id := fmt.Sprintf("%05d", round)
					for key := range keys {
						all[0].Publish("c0", Keyed(id, fmt.Sprint(key)))
					}
					for key := range keys {
						await.For(t, "the last step", func() bool {
							mu.Lock()
							defer mu.Unlock()
							return newest[fmt.Sprint("http://d ", key)] == id
						})
					}
					for i, w := range all {
						travels := w.Travels()[before[i]:]
						if stored := strings.Count(travels, "stored"); stored == 0 || len(strings.Fields(travels)) != stored*len(steps) {
							return fmt.Errorf("the calls of dispatcher %d are %q", i, travels)
						}
					}
					return nil
				})
				t.Logf("%d dispatchers: round %d", len(all), round)
			}
			first, stop := start()
			awaitChains(first)
			second, _ := start()
			third, _ := start()
			awaitChains(first, second, third)
			stop()
			awaitChains(second, third)
		})
	}
}
