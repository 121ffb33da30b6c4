package engine_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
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

func TestRetry_ARefusalForWantOfRoomIsNoAttempt(t *testing.T) {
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

// A call that was sent and got no answer may have been carried out.
func TestRetry_AStepThatMustNotRunTwiceIsNotCalledAgainWithoutAnAnswer(t *testing.T) {
	for name, tt := range map[string]struct {
		retry int
		err   error
		calls int
	}{
		"timeout":                        {0, context.DeadlineExceeded, 1},
		"timeout, and retry is given":    {2, context.DeadlineExceeded, 3},
		"hung up while it is busy":       {0, errors.New("connection reset"), 1},
		"never sent, and retry is given": {2, egress.ErrDial, 3},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewWorld(t)
			p := inOnePod(w, 2)
			p.Trouble = func(string, int, bool) Trouble { return PodDies } // a pod would die with every event sent to it
			defer w.Stop()
			w.Step("http://s0", func(*egress.Request) egress.Result {
				return egress.Result{Err: tt.err, Busy: tt.err != egress.ErrDial}
			})
			w.Step("http://dls", Accept)
			w.Apply(Sequence(2, channel.Colocated, func(_ int, s *channel.Subscription) {
				s.Unrepeatable, s.Policy.Retry = true, tt.retry
				ToSink(s)
			})...)
			w.Publish("c0", NewEvent("1"))
			time.Sleep(time.Hour)
			if n := len(w.Called("http://s0")); n != tt.calls {
				t.Errorf("the step was called %d times, want %d", n, tt.calls)
			}
			if n := len(w.Called("http://dls")); n != 1 {
				t.Errorf("%d dead letters, want 1", n)
			}
			if len(p.Runs) > 0 {
				t.Errorf("offered to pods: %v", p.Runs)
			}
		})
	}
}

func TestRetry_AStepThatMustNotRunTwiceIsNotCalledAgainForItsAnswersSake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", Accept)
		seq := Sequence(2, channel.Never, func(_ int, s *channel.Subscription) { s.Unrepeatable = true })
		w.Apply(seq...)
		if err := w.Backend.DeleteLog(t.Context(), "ns/c1"); err != nil {
			t.Fatal(err)
		}
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Hour)
		w.Apply(seq...) // recreates the log
		time.Sleep(time.Hour)
		if a, b := len(w.Called("http://s0")), len(w.Called("http://s1")); a != 1 || b != 1 {
			t.Errorf("the steps were called %d and %d times, want once each", a, b)
		}
	})
}

func TestRetry_AStepThatMustNotRunTwiceIsNotCalledAgainAfterAStop(t *testing.T) {
	for name, answer := range map[string]func(*egress.Request) egress.Result{"its reply": PassOn(0), "its dead letter": Status(400, "")} {
		for _, stopAfter := range []time.Duration{time.Second, 2*time.Second + 100*time.Millisecond} {
			Bubble(t, fmt.Sprint(name, " is refused, stop after ", stopAfter), func(t *testing.T) {
				w := NewWorld(t)
				defer func() { w.Stop() }()
				var calls, taken atomic.Int32
				w.Step("http://s0", func(q *egress.Request) egress.Result {
					calls.Add(1)
					time.Sleep(2 * time.Second)
					return answer(q)
				})
				w.Step("http://dls", Status(503, ""))
				seq := Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
					ToSink(s)
					s.Unrepeatable, s.Reply, s.Policy = true, s.DeadLetter, egress.Policy{Retry: 3, Delay: 500 * time.Millisecond}
				})
				w.Apply(seq...)
				w.Publish("c0", NewEvent("1"))
				time.Sleep(stopAfter)
				w.Stop()
				w.Step("http://dls", func(q *egress.Request) egress.Result { taken.Add(1); return Accept(q) })
				w.Start()
				w.Apply(seq...)
				time.Sleep(time.Hour)
				if calls.Load() != 1 || taken.Load() != 1 {
					t.Errorf("the step was called %d times, and the sink took %d events", calls.Load(), taken.Load())
				}
			})
		}
	}
}

func TestRetry_ObserversAreToldHowLongAnEventWaits(t *testing.T) {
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

// A failed dial cannot have reached the step, so it does not count as an attempt.
func TestRetry_AStepThatMustNotRunTwiceIsWaitedForWhileItIsAway(t *testing.T) {
	for away, want := range map[time.Duration]struct{ taken, dead int }{5 * time.Minute: {1, 0}, time.Hour: {0, 1}} {
		Bubble(t, away.String(), func(t *testing.T) {
			w := NewWorld(t)
			defer w.Stop()
			began, taken := time.Now(), 0
			w.Step("http://s0", func(q *egress.Request) egress.Result {
				if time.Since(began) < away {
					return egress.Result{Err: egress.ErrDial}
				}
				taken++
				return Accept(q)
			})
			w.Step("http://dls", Accept)
			w.Apply(Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
				s.Unrepeatable = true
				ToSink(s)
			})...)
			w.Publish("c0", NewEvent("1"))
			time.Sleep(2 * time.Hour)
			if dead := len(w.Called("http://dls")); taken != want.taken || dead != want.dead {
				t.Errorf("taken %d times and %d dead letters, want %+v", taken, dead, want)
			}
		})
	}
}

func TestRetry_A409UsesUpNoAttemptWhileAnEarlierOneMayBeAtWork(t *testing.T) {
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
