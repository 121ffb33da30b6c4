package engine_test

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// refusing returns a step that fails events whose id starts with "bad", and accepts all others.
func refusing(code int) func(*egress.Request) egress.Result {
	return func(q *egress.Request) egress.Result {
		if strings.HasPrefix(q.Event.ID, "bad") {
			return Status(code, "not that one")(q)
		}
		return Accept(q)
	}
}

// Waiting events neither delay other events of their step nor stay in memory, however many there are and whatever they wait for.
func TestWaiting_EventsBlockNoOthers(t *testing.T) {
	n := 20_000
	if RaceEnabled || testing.Short() {
		n = 2_000
	}
	for name, edit := range map[string]func(*channel.Subscription){
		"for their next attempt":                func(s *channel.Subscription) { s.Policy = egress.Policy{Retry: 5, Delay: time.Hour} },
		"for a sink that refuses them for good": ToSink,
		"for a reply address that refuses them": func(s *channel.Subscription) {
			s.Reply = &channel.Destination{Target: egress.Target{URL: "http://reply"}}
			s.Policy = egress.Policy{Retry: 5, Delay: time.Hour}
		},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewWorld(t, func(c *channel.Config) { c.Window = 16 })
			defer w.Stop()
			w.Step("http://s0", refusing(map[bool]int{true: 400, false: 503}[strings.Contains(name, "sink")]))
			if strings.Contains(name, "reply") {
				w.Step("http://s0", PassOn(0))
			}
			w.Step("http://reply", refusing(503))
			w.Step("http://dls", refusing(400))
			w.Apply(Sequence(1, channel.Never, func(_ int, s *channel.Subscription) { edit(s) })...)
			time.Sleep(2 * time.Second) // let the engine discover that the backend supports side logs
			before := runtime.NumGoroutine()
			for i := range n {
				w.Publish("c0", NewEvent(fmt.Sprint("bad", i)))
			}
			synctest.Wait()
			began := time.Now()
			w.Publish("c0", NewEvent("good"))
			time.Sleep(2 * time.Second)
			last := w.Called("http://s0")
			for len(last) > 0 && last[len(last)-1].Event.ID != "good" {
				last = last[:len(last)-1]
			}
			if len(last) == 0 || last[len(last)-1].At.Sub(began) > time.Second {
				t.Errorf("the good event did not get to the step at once")
			}
			if left := w.Lag("c0", "u0"); left != int64(n) {
				t.Errorf("%d events wait, want %d", left, n)
			}
			if s, _ := w.Dispatcher.State("u0"); s.InFlight > 32 {
				t.Errorf("%d are in memory", s.InFlight)
			}
			if more := runtime.NumGoroutine() - before; more > 64 {
				t.Errorf("%d goroutines more than before", more)
			}
			if used := w.Dispatcher.Budget.Used(); used > 1<<20 {
				t.Errorf("%d bytes of the budget are used", used)
			}
		})
	}
}

// Restarts while an event waits change neither the number nor the schedule of its attempts.
func TestWaiting_RetriesSurviveRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		began := time.Now()
		w.Step("http://s0", Status(503, ""))
		w.Step("http://dls", Accept)
		seq := Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 3, Delay: time.Hour, Backoff: egress.Linear}
			ToSink(s)
		})
		w.Apply(seq...)
		w.Publish("c0", NewEvent("1"))
		for range 20 {
			time.Sleep(25 * time.Minute)
			w.Stop()
			time.Sleep(5 * time.Minute)
			w.Start()
			w.Apply(seq...)
		}
		calls := w.Called("http://s0")
		if len(calls) != 4 {
			t.Errorf("%d attempts, want 4", len(calls))
		}
		last := began
		for i, c := range calls {
			// Allow for 10% jitter, and for 6 more minutes in case the retry fell due while no process was running.
			least := time.Duration(i) * time.Hour
			if pause := c.At.Sub(last); pause < least || pause > least+least/10+6*time.Minute {
				t.Errorf("attempt %d came %v after the one before, want %v", i+1, pause, least)
			}
			last = c.At
		}
		if n := len(w.Called("http://dls")); n != 1 || w.Lag("c0", "u0") != 0 {
			t.Errorf("%d dead letters, %d events left; want 1 and 0", n, w.Lag("c0", "u0"))
		}
		w.Stop()
	})
}

// While the reply address is down, the step is not called again, and its input is preserved for a dead letter.
func TestWaiting_AReplyKeepsTheStepsInputForADeadLetter(t *testing.T) {
	for _, large := range []bool{false, true} {
		Bubble(t, fmt.Sprint("large: ", large), func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			asked, answered := RandomBytes(1, 10*Threshold), RandomBytes(2, 20*Threshold)
			w.Step("http://s0", Reply(func(in *event.Event) *event.Event {
				out := *in
				out.Type, out.Data = "answer", answered
				if large {
					out.Data, out.Payload = nil, w.Payload("ns/c0", answered)
				}
				return &out
			}))
			var sent, dead [][]byte
			refuse := true
			w.Step("http://reply", Reading(func(r *egress.Request, data []byte) egress.Result {
				if r.Event.Type != "answer" {
					t.Errorf("the reply has type %s", r.Event.Type)
				}
				sent = append(sent, data)
				if refuse {
					return Status(503, "")(r)
				}
				return Accept(r)
			}))
			w.Step("http://dls", Keeping(&dead))
			w.Apply(Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
				s.Reply = &channel.Destination{Target: egress.Target{URL: "http://reply"}}
				s.Policy = egress.Policy{Retry: 2, Delay: time.Hour}
				ToSink(s)
			})...)
			w.Sleep(2 * time.Second)
			for _, refuse = range []bool{true, false} {
				e := NewEvent("1")
				e.Data = asked
				if large {
					e = w.Large("1", asked)
				}
				w.Publish("c0", e)
				w.Sleep(time.Minute)
				if s, _ := w.Dispatcher.State("u0"); refuse && s.InFlight != 0 {
					t.Errorf("%d events wait in memory", s.InFlight)
				}
				w.Sleep(24 * time.Hour)
			}
			WantData(t, sent, answered, answered, answered, answered)
			WantData(t, dead, asked)
			if n := len(w.Called("http://s0")); n != 2 {
				t.Errorf("the step was called %d times for 2 events", n)
			}
		})
	}
}

// With PerKey, an event waits until the previous event with the same key is done.
func TestWaiting_EventsOfAKeyWaitBehindOneThatWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		failures := 0
		w.Step("http://s0", func(q *egress.Request) egress.Result {
			if failures++; failures <= 3 {
				return Status(503, "")(q)
			}
			return Accept(q)
		})
		seq := Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 5, Delay: time.Minute}
		})
		seq[0].Ordered = true
		w.Apply(seq...)
		time.Sleep(2 * time.Second)
		for i := range 3 {
			w.Publish("c0", NewEvent(fmt.Sprint(i)).With(event.Attribute{Name: "partitionkey", Value: "k"}))
		}
		time.Sleep(time.Hour)
		got := ""
		for _, c := range w.Called("http://s0") {
			got += c.Event.ID
		}
		if got != "000012" {
			t.Errorf("events came in the order %s, want 000012", got)
		}
	})
}

func TestWaiting_APayloadLivesAsLongAsItsEventWaits(t *testing.T) {
	if RaceEnabled || testing.Short() {
		t.Skip(DaysOfTicks)
	}
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		var got [][]byte
		w.Step("http://s0", Status(503, ""))
		c := Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 100, Delay: 3 * PayloadTTL, Backoff: egress.Linear}
		})
		w.Apply(c...)
		w.Sleep(2 * time.Second)
		data := RandomBytes(1, 10*Threshold)
		w.Publish("c0", w.Large("1", data))
		for range 20 {
			w.Sleep(PayloadTTL)
			w.Sweep(c...)
			w.WantObjects(1, "while its event waits")
		}
		w.Step("http://s0", Keeping(&got))
		w.Sleep(20 * PayloadTTL)
		WantData(t, got, data)
		w.Sweep(c...)
		w.WantObjects(0, "when all is over")
	})
}

// An event that is stored after a failed attempt must have the original format of the sidestep-tried header, for older releases.
func TestWaiting_TheTriedHeaderIsReadableByOlderReleases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", Status(503, "later"))
		seq := Sequence(2, channel.Always, func(_ int, s *channel.Subscription) { s.Policy.Retry = 3 })
		w.Apply(seq...)
		// Add a group through which the test can read the second channel's log.
		if err := w.Backend.EnsureGroup(t.Context(), "ns/c1", backend.Group{Name: "watch"}); err != nil {
			t.Fatal(err)
		}
		sub, err := w.Backend.Subscribe(t.Context(), "ns/c1", "watch", backend.Options{})
		if err != nil {
			t.Fatal(err)
		}
		w.Publish("c0", NewEvent("1"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		rec, err := sub.Receive(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for _, h := range rec.Header {
			if h.Name == "sidestep-tried" && strings.HasPrefix(h.Value, "1;u1;1;") && strings.Count(h.Value, ";") == 8 {
				return
			}
		}
		t.Errorf("no header in the first version: %v", rec.Header)
	})
}

// Each call of TryNow retries every waiting event once, immediately. An event that fails again goes back to waiting.
func TestTryNow_RetriesWaitingEventsAtOnce(t *testing.T) {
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
