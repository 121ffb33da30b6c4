package engine_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestAFailedHandshakeUsesUpNoAttemptUnlessItLasts(t *testing.T) {
	for lasts, letters := range map[time.Duration]int{3 * time.Second: 0, time.Hour: 1} {
		Bubble(t, lasts.String(), func(t *testing.T) {
			w, began := NewPayloadWorld(t), time.Now()
			defer w.Stop()
			w.Step("http://s0", func(q *egress.Request) egress.Result {
				if time.Since(began) < lasts {
					return egress.Result{Err: fmt.Errorf("%w: %w", egress.ErrDial, egress.ErrHandshake)}
				}
				return Accept(q)
			})
			w.Apply(Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Policy.Retry = 0 })...)
			w.Publish("c0", NewEvent("1"))
			if w.Sleep(15 * time.Second); len(w.AllLetters()) != letters || w.Lag("c0", "u0") != 0 {
				t.Errorf("got the dead letters %+v, want %d and no backlog", w.AllLetters(), letters)
			}
		})
	}
}
