package engine_test

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// The step does its work and drops the connection once, which its proxy turns into an error status. The proxy has just answered
// another event, so the step looks busy rather than down.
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

// The step crashes on a reused connection. The client must not mistake that for a closed idle connection, and resend the event.
func TestUnrepeatable_AStepThatMustNotRunTwiceAndDiesGetsNoSecondTry(t *testing.T) {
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
