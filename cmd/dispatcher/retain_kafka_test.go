//go:build !lean

package main

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/kafkabackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// counter is a step that counts how often it got each event.
type counter struct {
	mu  sync.Mutex
	got map[string]int
}

func (c *counter) Send(_ context.Context, r *egress.Request, _ egress.Format, _ time.Duration) egress.Result {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.got[r.Event.ID]++
	return egress.Result{Status: http.StatusAccepted}
}

// each reports whether n events have each arrived the given number of times.
func (c *counter) each(n, times int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, got := range c.got {
		if got != times {
			return false
		}
	}
	return len(c.got) == n
}

func TestWhatWasDeliveredIsKeptOnKafkaForItsTime(t *testing.T) {
	t.Parallel()
	const events = 300
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	b, err := kafkabackend.Connect(t.Context(), kafkabackend.Config{Brokers: cluster.ListenAddrs(), AckWait: testAckWait, Partitions: 3})
	if err != nil {
		t.Fatal(err)
	}
	step := &counter{got: make(map[string]int)}
	r := &replica{backend: b}
	if r.d, err = channel.New(channel.Config{Backend: b, Sender: step, Key: []byte("the same for all of them")}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		if err := r.d.Close(ctx); err != nil {
			t.Error(err)
		}
		b.Close(ctx)
	})
	table := perKeyTable()
	table.Channels = table.Channels[1:]
	table.Channels[0].Retain = time.Minute
	r.ensure(t, table)
	if _, err := r.d.Apply(table); err != nil {
		t.Fatal(err)
	}
	v := r.d.Hold()
	for i := range events {
		e := &event.Event{SpecVersion: "1.0", ID: fmt.Sprint(i), Source: "s", Type: "t"}
		if err := r.d.Publish(t.Context(), v.ByName("ns", "c1"), e); err != nil {
			t.Fatal(err)
		}
	}
	v.Release()
	await.For(t, "the events", func() bool { return step.each(events, 1) })
	for times := 2; times <= 3; times++ {
		await.For(t, "all to be kept", func() bool {
			all, err := r.d.Delivered(t.Context(), channel.ReplayChoice{})
			return err == nil && len(all) == 1 && all[0].Events == events
		})
		if err := r.d.Replay(t.Context(), channel.ReplayChoice{}, nil, 0, func(channel.LetterProgress) {}); err != nil {
			t.Fatal(err)
		}
		await.For(t, "the events once more", func() bool { return step.each(events, times) })
	}
}
