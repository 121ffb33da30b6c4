package channel_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

// Listing dead letters must not change their order. The risk is that JetStream redelivers a nacked record after all the others.
func TestDeadLetters_AreAlwaysListedOldestFirstOnNATS(t *testing.T) {
	t.Parallel()
	w := worldOnNATS(t, brokertest.Start(t).Address)
	w.Step("http://s0", Status(400, ""))
	w.Apply(Sequence(1, channel.Never, nil)...)
	const n = 40
	for i := range n {
		w.Publish("c0", NewEvent(fmt.Sprint(i)))
	}
	listed := func(limit int) (ids []string) {
		for _, l := range w.Letters(channel.DeadLetterQuery{Limit: limit}) {
			ids = append(ids, l.ID)
		}
		return ids
	}
	var all []string
	await.For(t, "the dead letters", func() error {
		if all = listed(n); len(all) < n {
			return fmt.Errorf("there are %d of %d", len(all), n)
		}
		return nil
	})
	for range 3 {
		if got := listed(5); !slices.Equal(got, all[:5]) {
			t.Errorf("listed are %q, want %q", got, all[:5])
		}
	}
	if p := w.Redrive(channel.LetterChoice{Limit: 7}, 0); p.Done != 7 {
		t.Errorf("ended with %+v", p)
	}
	await.For(t, "the server to remove what is acknowledged", func() error {
		if got := listed(n); len(got) < n-7 || !slices.Equal(got[:n-7], all[7:]) {
			return fmt.Errorf("left are %q, want %q", got, all[7:])
		}
		return nil
	})
}

// The near dispatcher calls the step while the event is still being stored, and the broker may hand the record to the far one. That one
// keeps closing its subscription, as at an edit or a stop, while such records are on their way to it.
func TestHeadStart_AClosingSubscriptionRepeatsNoCallOfAnotherProcessOnNATS(t *testing.T) {
	t.Parallel()
	broker := brokertest.Start(t)
	distant := brokertest.StartProxy(t, broker.Address)
	var worlds []*World
	table := Sequence(1, channel.Never, nil)
	for _, address := range []string{broker.Address, distant.Address()} {
		w := worldOnNATS(t, address, func(c *channel.Config) { c.HeadStart = func(string) bool { return true } })
		w.Step("http://s0", Accept)
		w.Apply(table...)
		worlds = append(worlds, w)
	}
	near, far := worlds[0], worlds[1]
	distant.Poison("latency", map[string]int64{"latency": 20})
	published := 0
	for range 10 {
		for i := range 40 {
			if i == 20 {
				far.Apply(Pausing(table, "u0")...)
			} else if i == 30 {
				far.Apply(table...)
			}
			near.Publish("c0", NewEvent(fmt.Sprint(published)))
			published++
			time.Sleep(5 * time.Millisecond) // spreads the records over the subscription's life
		}
	}
	await.For(t, "all records to be acked", func() bool { return near.Lag("c0", "u0") == 0 })
	if calls := len(near.Called("http://s0")) + len(far.Called("http://s0")); calls != published {
		t.Errorf("%d events got %d calls", published, calls)
	}
}

// worldOnNATS returns a world with its own connection to the server at address.
func worldOnNATS(t *testing.T, address string, edit ...func(*channel.Config)) *World {
	t.Helper()
	b, err := natsbackend.Connect(t.Context(), natsbackend.Config{URL: "nats://" + address})
	if err != nil {
		t.Fatal(err)
	}
	w := NewWorld(t, append(edit, func(c *channel.Config) { c.Backend = b })...)
	w.Backend = b
	t.Cleanup(func() {
		w.Stop()
		if err := b.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return w
}

func TestMain(m *testing.M) {
	if brokertest.IsBroker() {
		os.Exit(brokertest.Serve())
	}
	os.Exit(kafkabroker.RunTests(m))
}
