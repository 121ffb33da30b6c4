package engine_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// Each call of TryNow retries every waiting event once, immediately. An event that fails again goes back to waiting.
func TestTryNow_WaitingEventsAreTriedNowIfSomebodyAsks(t *testing.T) {
	const events = 50
	for name, delay := range map[string]time.Duration{"soon": 10 * time.Second, "late": time.Hour} {
		Bubble(t, name, func(t *testing.T) {
			w := NewWorld(t)
			defer w.Stop()
			var well atomic.Bool
			w.Step("http://s0", func(q *egress.Request) egress.Result {
				if well.Load() {
					return Accept(q)
				}
				return Status(500, "not today")(q)
			})
			w.Apply(Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
				s.Policy = egress.Policy{Retry: 9, Delay: delay}
			})...)
			time.Sleep(2 * time.Second) // let the engine discover that the backend supports side logs
			for i := range events {
				w.Publish("c0", NewEvent(fmt.Sprint(i)))
			}
			time.Sleep(delay / 5)
			tryNow := func(want int) {
				t.Helper()
				n, err := w.Dispatcher.TryNow(t.Context(), func(_ *channel.Channel, s *channel.Subscription) bool { return s != nil })
				if err != nil || n != events {
					t.Errorf("%d events are tried, %v; want %d", n, err, events)
				}
				time.Sleep(delay / 5)
				if calls := len(w.Called("http://s0")); calls != want {
					t.Errorf("the step was called %d times, want %d", calls, want)
				}
			}
			tryNow(2 * events)
			well.Store(true)
			tryNow(3 * events)
			if left := w.Lag("c0", "u0"); left != 0 {
				t.Errorf("%d events still wait", left)
			}
		})
	}
}
