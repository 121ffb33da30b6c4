package channel_test

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// refusing takes all events but bad ones.
func refusing(code int) func(*egress.Request) egress.Result {
	return func(q *egress.Request) egress.Result {
		if strings.HasPrefix(q.Event.ID, "bad") {
			return status(code, "not that one")(q)
		}
		return accept(q)
	}
}

// However many events wait, and whatever for, others of the same step go on at once, and
// what waits is not in memory.
func TestWaitingEventsHoldUpNoOthers(t *testing.T) {
	n := 20_000
	if raceEnabled || testing.Short() {
		n = 2_000
	}
	for name, edit := range map[string]func(*channel.Subscription){
		"for their next attempt":                func(s *channel.Subscription) { s.Policy = egress.Policy{Retry: 5, Delay: time.Hour} },
		"for a sink that refuses them for good": toSink,
		"for a reply address that refuses them": func(s *channel.Subscription) {
			s.Reply = &channel.Destination{Target: egress.Target{URL: "http://reply"}}
			s.Policy = egress.Policy{Retry: 5, Delay: time.Hour}
		},
	} {
		bubble(t, name, func(t *testing.T) {
			w := newWorld(t, func(c *channel.Config) { c.Window = 16 })
			defer w.stop()
			w.step("http://s0", refusing(map[bool]int{true: 400, false: 503}[strings.Contains(name, "sink")]))
			if strings.Contains(name, "reply") {
				w.step("http://s0", passOn(0))
			}
			w.step("http://reply", refusing(503))
			w.step("http://dls", refusing(400))
			w.apply(sequence(1, channel.Never, func(_ int, s *channel.Subscription) { edit(s) })...)
			time.Sleep(2 * time.Second) // the backend has said that it knows side logs
			before := runtime.NumGoroutine()
			for i := range n {
				w.publish("c0", ev(fmt.Sprint("bad", i)))
			}
			synctest.Wait()
			began := time.Now()
			w.publish("c0", ev("good"))
			time.Sleep(2 * time.Second)
			last := w.called("http://s0")
			for len(last) > 0 && last[len(last)-1].event.ID != "good" {
				last = last[:len(last)-1]
			}
			if len(last) == 0 || last[len(last)-1].at.Sub(began) > time.Second {
				t.Errorf("the good event did not get to the step at once")
			}
			if left := w.lag("c0", "u0"); left != int64(n) {
				t.Errorf("%d events wait, want %d", left, n)
			}
			if s, _ := w.d.State("u0"); s.InFlight > 32 {
				t.Errorf("%d are in memory", s.InFlight)
			}
			if more := runtime.NumGoroutine() - before; more > 64 {
				t.Errorf("%d goroutines more than before", more)
			}
			if used := w.d.Budget.Used(); used > 1<<20 {
				t.Errorf("%d bytes of the budget are used", used)
			}
		})
	}
}

// Processes are restarted while an event waits, and its attempts go on as if nothing had
// happened.
func TestWhatWaitsOutlivesTheProcessThatSetItAside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		began := time.Now()
		w.step("http://s0", status(503, ""))
		w.step("http://dls", accept)
		seq := sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 3, Delay: time.Hour, Backoff: egress.Linear}
			toSink(s)
		})
		w.apply(seq...)
		w.publish("c0", ev("1"))
		for range 20 {
			time.Sleep(25 * time.Minute)
			w.stop()
			time.Sleep(5 * time.Minute)
			w.start()
			w.apply(seq...)
		}
		calls := w.called("http://s0")
		if len(calls) != 4 {
			t.Errorf("%d attempts, want 4", len(calls))
		}
		last := began
		for i, c := range calls {
			// Pauses are up to a tenth longer than the policy's, and nobody may be there when one is over.
			least := time.Duration(i) * time.Hour
			if pause := c.at.Sub(last); pause < least || pause > least+least/10+6*time.Minute {
				t.Errorf("attempt %d came %v after the one before, want %v", i+1, pause, least)
			}
			last = c.at
		}
		if n := len(w.called("http://dls")); n != 1 || w.lag("c0", "u0") != 0 {
			t.Errorf("%d dead letters, %d events left; want 1 and 0", n, w.lag("c0", "u0"))
		}
		w.stop()
	})
}

// A step is not called again for a reply address that is down, and what entered it is not
// lost meanwhile.
func TestAReplyThatWaitsTakesWhatEnteredTheStepAlong(t *testing.T) {
	for _, large := range []bool{false, true} {
		bubble(t, fmt.Sprint("large: ", large), func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			asked, answered := randomBytes(1, 10*threshold), randomBytes(2, 20*threshold)
			w.step("http://s0", reply(func(in *event.Event) *event.Event {
				out := *in
				out.Type, out.Data = "answer", answered
				if large {
					out.Data, out.Payload = nil, w.payload("ns/c0", answered)
				}
				return &out
			}))
			var sent, dead [][]byte
			refuse := true
			w.step("http://reply", reading(func(r *egress.Request, data []byte) egress.Result {
				if r.Event.Type != "answer" {
					t.Errorf("the reply has type %s", r.Event.Type)
				}
				sent = append(sent, data)
				if refuse {
					return status(503, "")(r)
				}
				return accept(r)
			}))
			w.step("http://dls", keeping(&dead))
			w.apply(sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
				s.Reply = &channel.Destination{Target: egress.Target{URL: "http://reply"}}
				s.Policy = egress.Policy{Retry: 2, Delay: time.Hour}
				toSink(s)
			})...)
			w.sleep(2 * time.Second)
			for _, refuse = range []bool{true, false} {
				e := ev("1")
				e.Data = asked
				if large {
					e = w.large("1", asked)
				}
				w.publish("c0", e)
				w.sleep(time.Minute)
				if s, _ := w.d.State("u0"); refuse && s.InFlight != 0 {
					t.Errorf("%d events wait in memory", s.InFlight)
				}
				w.sleep(24 * time.Hour)
			}
			wantData(t, sent, answered, answered, answered, answered)
			wantData(t, dead, asked)
			if n := len(w.called("http://s0")); n != 2 {
				t.Errorf("the step was called %d times for 2 events", n)
			}
		})
	}
}

// With PerKey, an event waits until the one before it with the same key is done.
func TestEventsOfAKeyWaitBehindOneThatWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		failures := 0
		w.step("http://s0", func(q *egress.Request) egress.Result {
			if failures++; failures <= 3 {
				return status(503, "")(q)
			}
			return accept(q)
		})
		seq := sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 5, Delay: time.Minute}
		})
		seq[0].Ordered = true
		w.apply(seq...)
		time.Sleep(2 * time.Second)
		for i := range 3 {
			w.publish("c0", ev(fmt.Sprint(i)).With(event.Attribute{Name: "partitionkey", Value: "k"}))
		}
		time.Sleep(time.Hour)
		got := ""
		for _, c := range w.called("http://s0") {
			got += c.event.ID
		}
		if got != "000012" {
			t.Errorf("events came in the order %s, want 000012", got)
		}
	})
}

// What is stored for an event that waits lives as long as it does.
func TestAPayloadLivesAsLongAsItsEventWaits(t *testing.T) {
	if raceEnabled || testing.Short() {
		t.Skip(daysOfTicks)
	}
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		var got [][]byte
		w.step("http://s0", status(503, ""))
		c := sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 100, Delay: 3 * payloadTTL, Backoff: egress.Linear}
		})
		w.apply(c...)
		w.sleep(2 * time.Second)
		data := randomBytes(1, 10*threshold)
		w.publish("c0", w.large("1", data))
		for range 20 {
			w.sleep(payloadTTL)
			w.sweep(c...)
			w.wantObjects(1, "while its event waits")
		}
		w.step("http://s0", keeping(&got))
		w.sleep(20 * payloadTTL)
		wantData(t, got, data)
		w.sweep(c...)
		w.wantObjects(0, "when all is over")
	})
}

// What an older program stored in front of a step is read, and what this one stores there
// is written so that an older one can read it.
func TestWhatWasTriedIsReadFromFormerPrograms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://s0", passOn(0))
		w.step("http://s1", status(503, "later"))
		seq := sequence(2, channel.Always, func(_ int, s *channel.Subscription) { s.Policy.Retry = 3 })
		w.apply(seq...)
		// Only this test reads the second channel's log.
		if err := w.backend.EnsureGroup(t.Context(), "ns/c1", backend.Group{Name: "watch"}); err != nil {
			t.Fatal(err)
		}
		sub, err := w.backend.Subscribe(t.Context(), "ns/c1", "watch", backend.Options{})
		if err != nil {
			t.Fatal(err)
		}
		w.publish("c0", ev("1"))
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
