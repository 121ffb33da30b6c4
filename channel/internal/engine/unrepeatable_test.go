package engine_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// The step does its work but drops the connection, so its proxy returns an error status. Having just answered another event, the
// step looks busy rather than down, which normally earns a free retry. An unrepeatable step must not get one.
func TestUnrepeatable_AProxysStatusDoesNotProveThatAStepDidNothing(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		status      int
		notSent     bool
		calls, dead int64
	}{
		"502":              {status: 502, calls: 1, dead: 1},
		"503":              {status: 503, calls: 1, dead: 1},
		"504":              {status: 504, calls: 1, dead: 1},
		"503 of a sidecar": {status: 503, notSent: true, calls: 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWire(t)
			var calls, dead atomic.Int64
			step, err := url.Parse(w.server(func(rw http.ResponseWriter, r *http.Request) {
				if got := r.Header.Get("X-Envoy-Max-Retries"); got != "0" {
					t.Errorf("X-Envoy-Max-Retries is %q", got)
				}
				_, _ = io.Copy(io.Discard, r.Body)
				if r.Header.Get("Ce-Id") == "deadly" && calls.Add(1) == 1 {
					panic(http.ErrAbortHandler)
				}
				accepted(rw, r)
			}))
			if err != nil {
				t.Fatal(err)
			}
			proxy := httputil.NewSingleHostReverseProxy(step)
			proxy.Transport, proxy.ErrorLog = &http.Transport{DisableKeepAlives: true}, log.New(io.Discard, "", 0)
			proxy.ErrorHandler = func(rw http.ResponseWriter, _ *http.Request, _ error) {
				if tt.notSent {
					rw.Header().Set(egress.NotSentHeader, "true")
				}
				rw.WriteHeader(tt.status)
			}
			front, sink := w.server(proxy.ServeHTTP), w.server(func(rw http.ResponseWriter, r *http.Request) {
				dead.Add(1)
				accepted(rw, r)
			})
			w.Apply(Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
				s.Unrepeatable, s.Subscriber.URL = true, front
				s.DeadLetter = &channel.Destination{Target: egress.Target{URL: sink}}
			})...)
			w.Publish("c0", NewEvent("harmless"))
			w.settled(1)
			w.Publish("c0", NewEvent("deadly"))
			w.settled(2)
			if calls.Load() != tt.calls || dead.Load() != tt.dead {
				t.Errorf("%d calls and %d dead letters, want %d and %d", calls.Load(), dead.Load(), tt.calls, tt.dead)
			}
		})
	}
}

func TestUnrepeatable_OtherRefusalsOfABusyStepUseNoAttempt(t *testing.T) {
	for name, tt := range map[string]struct {
		status       int
		unrepeatable bool
	}{"429": {429, true}, "503 of a repeatable step": {503, false}} {
		Bubble(t, name, func(t *testing.T) {
			w := NewWorld(t)
			defer w.Stop()
			calls := 0
			w.Step("http://s0", func(q *egress.Request) egress.Result {
				if calls++; calls == 1 {
					return egress.Result{Status: tt.status, Err: egress.ErrStatus, Busy: true}
				}
				return Accept(q)
			})
			w.Apply(Sequence(1, channel.Never, func(_ int, s *channel.Subscription) { s.Unrepeatable = tt.unrepeatable })...)
			w.Publish("c0", NewEvent("1"))
			time.Sleep(time.Hour)
			if n := len(w.Called("http://s0")); n != 2 {
				t.Errorf("the step was called %d times, want 2", n)
			}
		})
	}
}

// The step crashes on a reused connection. That looks like a closed idle connection, but the client must not resend the event.
func TestUnrepeatable_IsNotResentAfterACrashOnAReusedConnection(t *testing.T) {
	t.Parallel()
	w := newWire(t)
	var calls atomic.Int64
	dead := make(chan string, 2)
	step := w.server(func(rw http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if r.Header.Get("Ce-Id") == "deadly" {
			calls.Add(1)
			panic(http.ErrAbortHandler) // the connection ends without an answer
		}
		accepted(rw, r)
	})
	sink := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		dead <- r.Header.Get("Ce-Id")
		accepted(rw, r)
	}))
	defer sink.Close()
	w.Apply(Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
		s.Unrepeatable = true
		s.Subscriber.URL = step
		s.DeadLetter = &channel.Destination{Target: egress.Target{URL: sink.URL}}
	})...)
	w.Publish("c0", NewEvent("harmless"))
	w.settled(1)
	w.Publish("c0", NewEvent("deadly"))
	w.settled(2)
	if n := calls.Load(); n != 1 || len(dead) != 1 {
		t.Errorf("the step was called %d times, and there are %d dead letters, want 1 and 1", n, len(dead))
	}
}

// A call that got no answer may still have been carried out, so it is repeated only if the policy asks for retries.
func TestUnrepeatable_AnUnansweredCallIsRepeatedOnlyByExplicitRetries(t *testing.T) {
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
			p.Trouble = func(string, int, bool) Trouble { return PodDies } // make pods die, to expose any use of a pod for this step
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

func TestUnrepeatable_IsNotCalledAgainIfItsAnswerCannotBeStored(t *testing.T) {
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

func TestUnrepeatable_IsNotCalledAgainAfterAStop(t *testing.T) {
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

// A failed dial cannot have reached the step, so it does not count as an attempt.
func TestUnrepeatable_AFailedDialUsesNoAttempt(t *testing.T) {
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

// The step answers no other requests, so the client does not report it as busy.
func TestUnrepeatable_A429UsesNoAttempt(t *testing.T) {
	for busy, dead := range map[time.Duration]int{5 * time.Minute: 0, time.Hour: 1} {
		Bubble(t, busy.String(), func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			began, taken := time.Now(), 0
			w.Step("http://s0", func(q *egress.Request) egress.Result {
				if time.Since(began) < busy {
					return Status(429, "")(q)
				}
				taken++
				return Accept(q)
			})
			w.Apply(Sequence(1, channel.Never, func(_ int, s *channel.Subscription) { s.Unrepeatable = true })...)
			w.Publish("c0", NewEvent("1"))
			w.Sleep(15 * time.Minute)
			if got := len(w.AllLetters()); taken != 1-dead || got != dead {
				t.Errorf("taken %d times and %d dead letters, want %d and %d", taken, got, 1-dead, dead)
			}
		})
	}
}
