package engine_test

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/letters"
)

// lateConfirmations confirms each write after a round trip.
type lateConfirmations struct {
	*membackend.Backend
	roundTrip time.Duration
}

func (b lateConfirmations) Publish(ctx context.Context, log string, r *backend.Record) error {
	err := b.Backend.Publish(ctx, log, r)
	if sent := backend.OnSent(ctx); sent != nil && err == nil {
		sent()
	}
	time.Sleep(b.roundTrip)
	return err
}

func TestOrderedRedrive_SharesRoundTripsAmongKeys(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		const events, keys, roundTrip = 200, 50, 20 * time.Millisecond
		w := NewWorld(t, func(c *channel.Config) { c.Backend = lateConfirmations{c.Backend.(*membackend.Backend), roundTrip} })
		defer w.Stop()
		w.Step("http://s0", Status(400, ""))
		table := Sequence(1, channel.Never, nil)
		table[0].Ordered = true
		w.Apply(table...)
		for i := range events {
			w.Publish("c0", Keyed(strconv.Itoa(i), strconv.Itoa(i%keys)))
		}
		time.Sleep(time.Minute)
		var mu sync.Mutex
		var got [keys]int
		w.Step("http://s0", func(r *egress.Request) egress.Result {
			mu.Lock()
			defer mu.Unlock()
			n, _ := strconv.Atoi(r.Event.ID)
			if got[n%keys]++; got[n%keys] != n/keys+1 {
				t.Errorf("event %d is number %d of its key", n, got[n%keys])
			}
			return Accept(r)
		})
		start := time.Now()
		Check(w.Dispatcher.Redrive(t.Context(), channel.LetterChoice{}, 0, func(channel.LetterProgress) {}))
		trips := (time.Since(start) - letters.RedriveNotice) / roundTrip
		if time.Sleep(time.Minute); trips > events/keys+2 || len(w.Called("http://s0")) != 2*events {
			t.Errorf("%d round trips, and %d calls", trips, len(w.Called("http://s0")))
		}
	})
}
