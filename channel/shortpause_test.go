package channel_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// While a paused step finishes a call, NATS goes on sending records to its subscription. Every edit on a cluster is such a pause.
func TestRecordsThatAClosingSubscriptionBuffersAreNotRepeated(t *testing.T) {
	server := brokertest.Start(t)
	table := Sequence(1, channel.Never, nil)
	finish := make(chan struct{})
	start := func() *World {
		b, err := natsbackend.Connect(t.Context(), natsbackend.Config{URL: "nats://" + server.Address})
		if err != nil {
			t.Fatal(err)
		}
		w := NewWorld(t, func(c *channel.Config) { c.Backend, c.HeadStart = b, func(string) bool { return true } })
		w.Backend = b
		t.Cleanup(func() {
			w.Stop()
			_ = b.Close(context.Background())
		})
		w.Step("http://s0", func(r *egress.Request) egress.Result {
			if r.Event.ID == "slow" {
				<-finish
			}
			return Accept(r)
		})
		w.Apply(table...)
		return w
	}
	closing := start()
	closing.Publish("c0", NewEvent("slow"))
	await.For(t, "the slow call", func() bool { return len(closing.Called("http://s0")) == 1 })
	closing.Apply(Pausing(table, "u0")...)
	closing.Apply(table...)

	const events = 60
	other := start()
	calls := func() int { return len(closing.Called("http://s0")) + len(other.Called("http://s0")) - 1 }
	for i := range events {
		other.Publish("c0", NewEvent(fmt.Sprint(i)))
	}
	time.Sleep(time.Second) // for the last records to be buffered, which cannot be observed
	close(finish)
	await.For(t, "all events", func() bool { return other.Lag("c0", "u0") == 0 })
	if n := calls(); n != events {
		t.Errorf("%d events had %d calls", events, n)
	}
}
