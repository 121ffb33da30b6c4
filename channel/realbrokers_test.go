package channel_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"testing"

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
	b, err := natsbackend.Connect(t.Context(), natsbackend.Config{URL: "nats://" + brokertest.Start(t).Address})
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

func TestMain(m *testing.M) {
	if brokertest.IsBroker() {
		os.Exit(brokertest.Serve())
	}
	os.Exit(kafkabroker.RunTests(m))
}
