package engine_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func busyStep(q *egress.Request) egress.Result {
	r := Status(503, "no place")(q)
	r.Busy = true
	return r
}

func TestRetry_ABusyStepsRefusalUsesNoAttempt(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		for name, tt := range map[string]struct {
			busyFor time.Duration // how long the step is busy
			dead    int
		}{
			"for a while":      {9 * time.Minute, 0},
			"for ten minutes":  {time.Hour, 1},
			"for a moment":     {300 * time.Millisecond, 0},
			"not at all, once": {0, 0},
		} {
			Bubble(t, fmt.Sprint(name, ", ", mode), func(t *testing.T) {
				w := NewWorld(t)
				defer w.Stop()
				began := time.Now()
				w.Step("http://s0", PassOn(0))
				w.Step("http://s1", func(q *egress.Request) egress.Result {
					if time.Since(began) < tt.busyFor {
						return busyStep(q)
					}
					return Accept(q)
				})
				w.Step("http://dls", Accept)
				w.Apply(Sequence(2, mode, func(_ int, s *channel.Subscription) { ToSink(s) })...) // no retries
				w.Publish("c0", NewEvent("1"))
				time.Sleep(2 * time.Hour)
				if n := len(w.Called("http://dls")); n != tt.dead {
					t.Errorf("%d dead letters, want %d", n, tt.dead)
				}
				calls := w.Called("http://s1")
				if n := len(calls); n > 100 {
					t.Errorf("the step was called %d times", n)
				}
				if last := calls[len(calls)-1].At.Sub(began); last < min(tt.busyFor, 10*time.Minute) || last > 11*time.Minute {
					t.Errorf("the last attempt was made after %v", last)
				}
				if n := len(w.Called("http://s0")); n != 1 {
					t.Errorf("the step before was called %d times", n)
				}
			})
		}
	}
}

func TestRetry_ReportsItsDelaysToTheObserver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", Status(503, ""))
		sink := 0
		w.Step("http://dls", func(q *egress.Request) egress.Result {
			if sink++; sink < 3 {
				return Status(500, "")(q)
			}
			return Accept(q)
		})
		w.Apply(Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 2, Delay: 4 * time.Second, Backoff: egress.Linear}
			ToSink(s)
		})...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Hour)
		w.Mu.Lock()
		defer w.Mu.Unlock()
		if want := []time.Duration{4 * time.Second, 8 * time.Second, 0, 4 * time.Second, 8 * time.Second}; !slices.EqualFunc(w.Waits, want,
			func(got, want time.Duration) bool { return got >= want && got <= want+want/8+time.Second }) {
			t.Errorf("pauses %v, want about %v", w.Waits, want)
		}
	})
}

func TestRetry_A409UsesNoAttemptWhileAnEarlierCallMayStillRun(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		for name, tt := range map[string]struct {
			first func(*egress.Request) egress.Result
			takes time.Duration
			noKey bool
			dead  int
		}{
			"a broken connection":     {HangsUp, 50 * time.Second, false, 0},
			"a kept one":              {ConflictAfterResending, 50 * time.Second, false, 0},
			"a proxy's timeout":       {Status(504, ""), 50 * time.Second, false, 0},
			"for more than a minute":  {HangsUp, 70 * time.Second, false, 1},
			"without a key":           {HangsUp, 50 * time.Second, true, 1},
			"after a refusal":         {Status(503, ""), 50 * time.Second, false, 1},
			"after no connection":     {IsDown, 50 * time.Second, false, 1},
			"from the very beginning": {Status(409, ""), 50 * time.Second, false, 1},
		} {
			Bubble(t, fmt.Sprint(name, ", ", mode), func(t *testing.T) {
				w := NewWorld(t)
				defer w.Stop()
				w.Step("http://s0", PassOn(0))
				w.Step("http://s1", AtWork(tt.first, tt.takes))
				w.Step("http://dls", Accept)
				w.Apply(Sequence(2, mode, func(_ int, s *channel.Subscription) {
					ToSink(s)
					s.Policy.Retry, s.Subscriber.NoKey = 1, tt.noKey
				})...)
				w.Publish("c0", NewEvent("1"))
				time.Sleep(time.Hour)
				if dead, calls := len(w.Called("http://dls")), len(w.Called("http://s1")); dead != tt.dead || calls > 25 {
					t.Errorf("%d dead letters after %d calls, want %d", dead, calls, tt.dead)
				}
			})
		}
	}
}
