package channel_test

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
)

func busyStep(q *egress.Request) egress.Result {
	r := status(503, "no place")(q)
	r.Busy = true
	return r
}

func toSink(s *channel.Subscription) {
	s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://dls"}}
}

func TestARefusalForWantOfRoomIsNoAttempt(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		for name, tt := range map[string]struct {
			room time.Duration // until the step has some
			dead int
		}{
			"for a while":      {9 * time.Minute, 0},
			"for ten minutes":  {time.Hour, 1},
			"for a moment":     {300 * time.Millisecond, 0},
			"not at all, once": {0, 0},
		} {
			bubble(t, fmt.Sprint(name, ", ", mode), func(t *testing.T) {
				w := newWorld(t)
				defer w.stop()
				began := time.Now()
				w.step("http://s0", passOn(0))
				w.step("http://s1", func(q *egress.Request) egress.Result {
					if time.Since(began) < tt.room {
						return busyStep(q)
					}
					return accept(q)
				})
				w.step("http://dls", accept)
				w.apply(sequence(2, mode, func(_ int, s *channel.Subscription) { toSink(s) })...) // one attempt
				w.publish("c0", ev("1"))
				time.Sleep(2 * time.Hour)
				if n := len(w.called("http://dls")); n != tt.dead {
					t.Errorf("%d dead letters, want %d", n, tt.dead)
				}
				calls := w.called("http://s1")
				if n := len(calls); n > 100 {
					t.Errorf("the step was called %d times", n)
				}
				if last := calls[len(calls)-1].at.Sub(began); last < min(tt.room, 10*time.Minute) || last > 11*time.Minute {
					t.Errorf("the last attempt was made after %v", last)
				}
				if n := len(w.called("http://s0")); n != 1 {
					t.Errorf("the step before was called %d times", n)
				}
			})
		}
	}
}

// A call that was sent and got no answer may have been carried out.
func TestAStepThatMustNotRunTwiceIsNotCalledAgainWithoutAnAnswer(t *testing.T) {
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
		bubble(t, name, func(t *testing.T) {
			w := newWorld(t)
			p := inOnePod(w, 2)
			p.trouble = func(string, int, bool) trouble { return dies } // with all that was sent there
			defer w.stop()
			w.step("http://s0", func(*egress.Request) egress.Result {
				return egress.Result{Err: tt.err, Busy: tt.err != egress.ErrDial}
			})
			w.step("http://dls", accept)
			w.apply(sequence(2, channel.Colocated, func(_ int, s *channel.Subscription) {
				s.Unrepeatable, s.Policy.Retry = true, tt.retry
				toSink(s)
			})...)
			w.publish("c0", ev("1"))
			time.Sleep(time.Hour)
			if n := len(w.called("http://s0")); n != tt.calls {
				t.Errorf("the step was called %d times, want %d", n, tt.calls)
			}
			if n := len(w.called("http://dls")); n != 1 {
				t.Errorf("%d dead letters, want 1", n)
			}
			if len(p.runs) > 0 {
				t.Errorf("offered to pods: %v", p.runs)
			}
		})
	}
}

func TestAStepThatMustNotRunTwiceIsNotCalledAgainForItsAnswersSake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://s0", passOn(0))
		w.step("http://s1", accept)
		seq := sequence(2, channel.Never, func(_ int, s *channel.Subscription) { s.Unrepeatable = true })
		w.apply(seq...)
		if err := w.backend.DeleteLog(t.Context(), "ns/c1"); err != nil {
			t.Fatal(err)
		}
		w.publish("c0", ev("1"))
		time.Sleep(time.Hour)
		w.apply(seq...) // makes the log anew
		time.Sleep(time.Hour)
		if a, b := len(w.called("http://s0")), len(w.called("http://s1")); a != 1 || b != 1 {
			t.Errorf("the steps were called %d and %d times, want once each", a, b)
		}
	})
}

func TestAStepThatMustNotRunTwiceIsNotCalledAgainAfterAStop(t *testing.T) {
	for name, answer := range map[string]func(*egress.Request) egress.Result{"its reply": passOn(0), "its dead letter": status(400, "")} {
		for _, stopAfter := range []time.Duration{time.Second, 2*time.Second + 100*time.Millisecond} {
			bubble(t, fmt.Sprint(name, " is refused, stop after ", stopAfter), func(t *testing.T) {
				w := newWorld(t)
				defer func() { w.stop() }()
				var calls, taken atomic.Int32
				w.step("http://s0", func(q *egress.Request) egress.Result {
					calls.Add(1)
					time.Sleep(2 * time.Second)
					return answer(q)
				})
				w.step("http://dls", status(503, ""))
				seq := sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
					toSink(s)
					s.Unrepeatable, s.Reply, s.Policy = true, s.DeadLetter, egress.Policy{Retry: 3, Delay: 500 * time.Millisecond}
				})
				w.apply(seq...)
				w.publish("c0", ev("1"))
				time.Sleep(stopAfter)
				w.stop()
				w.step("http://dls", func(q *egress.Request) egress.Result { taken.Add(1); return accept(q) })
				w.start()
				w.apply(seq...)
				time.Sleep(time.Hour)
				if calls.Load() != 1 || taken.Load() != 1 {
					t.Errorf("the step was called %d times, and the sink took %d events", calls.Load(), taken.Load())
				}
			})
		}
	}
}

func TestObserversAreToldHowLongAnEventWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://s0", status(503, ""))
		sink := 0
		w.step("http://dls", func(q *egress.Request) egress.Result {
			if sink++; sink < 3 {
				return status(500, "")(q)
			}
			return accept(q)
		})
		w.apply(sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 2, Delay: 4 * time.Second, Backoff: egress.Linear}
			toSink(s)
		})...)
		w.publish("c0", ev("1"))
		time.Sleep(time.Hour)
		w.mu.Lock()
		defer w.mu.Unlock()
		if want := []time.Duration{4 * time.Second, 8 * time.Second, 0, 4 * time.Second, 8 * time.Second}; !slices.EqualFunc(w.waits, want,
			func(got, want time.Duration) bool { return got >= want && got <= want+want/8+time.Second }) {
			t.Errorf("pauses %v, want about %v", w.waits, want)
		}
	})
}

// While a step is restarted nobody has called it: that uses up no attempt.
func TestAStepThatMustNotRunTwiceIsWaitedForWhileItIsAway(t *testing.T) {
	for away, want := range map[time.Duration]struct{ taken, dead int }{5 * time.Minute: {1, 0}, time.Hour: {0, 1}} {
		bubble(t, away.String(), func(t *testing.T) {
			w := newWorld(t)
			defer w.stop()
			began, taken := time.Now(), 0
			w.step("http://s0", func(q *egress.Request) egress.Result {
				if time.Since(began) < away {
					return egress.Result{Err: egress.ErrDial}
				}
				taken++
				return accept(q)
			})
			w.step("http://dls", accept)
			w.apply(sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
				s.Unrepeatable = true
				toSink(s)
			})...)
			w.publish("c0", ev("1"))
			time.Sleep(2 * time.Hour)
			if dead := len(w.called("http://dls")); taken != want.taken || dead != want.dead {
				t.Errorf("taken %d times and %d dead letters, want %+v", taken, dead, want)
			}
		})
	}
}

// atWork is a step that ends its first call with first, and then says 409 for a while, as it still works on the key.
func atWork(first func(*egress.Request) egress.Result, takes time.Duration) func(*egress.Request) egress.Result {
	var done atomic.Pointer[time.Time]
	return func(q *egress.Request) egress.Result {
		switch {
		case done.CompareAndSwap(nil, new(time.Now().Add(takes))):
			return first(q)
		case time.Now().Before(*done.Load()):
			return status(409, "")(q)
		}
		return accept(q)
	}
}

func hangsUp(*egress.Request) egress.Result { return egress.Result{Err: egress.ErrHungUp} }

func isAway(*egress.Request) egress.Result { return egress.Result{Err: egress.ErrDial} }

func conflictAfterResending(q *egress.Request) egress.Result {
	r := status(409, "")(q)
	r.Resent = true
	return r
}

func TestA409UsesUpNoAttemptWhileAnEarlierOneMayBeAtWork(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		for name, tt := range map[string]struct {
			first func(*egress.Request) egress.Result
			takes time.Duration
			noKey bool
			dead  int
		}{
			"a broken connection":     {hangsUp, 50 * time.Second, false, 0},
			"a kept one":              {conflictAfterResending, 50 * time.Second, false, 0},
			"a proxy's timeout":       {status(504, ""), 50 * time.Second, false, 0},
			"for more than a minute":  {hangsUp, 70 * time.Second, false, 1},
			"without a key":           {hangsUp, 50 * time.Second, true, 1},
			"after a refusal":         {status(503, ""), 50 * time.Second, false, 1},
			"after no connection":     {isAway, 50 * time.Second, false, 1},
			"from the very beginning": {status(409, ""), 50 * time.Second, false, 1},
		} {
			bubble(t, fmt.Sprint(name, ", ", mode), func(t *testing.T) {
				w := newWorld(t)
				defer w.stop()
				w.step("http://s0", passOn(0))
				w.step("http://s1", atWork(tt.first, tt.takes))
				w.step("http://dls", accept)
				w.apply(sequence(2, mode, func(_ int, s *channel.Subscription) {
					toSink(s)
					s.Policy.Retry, s.Subscriber.NoKey = 1, tt.noKey
				})...)
				w.publish("c0", ev("1"))
				time.Sleep(time.Hour)
				if dead, calls := len(w.called("http://dls")), len(w.called("http://s1")); dead != tt.dead || calls > 25 {
					t.Errorf("%d dead letters after %d calls, want %d", dead, calls, tt.dead)
				}
			})
		}
	}
}
