package engine_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/history"
)

func TestAtMostOnce_HoldsAgainstRetriesThatWereNotSetForTheService(t *testing.T) {
	bank := &channel.Destination{Target: egress.Target{URL: "http://bank"}, Unrepeatable: true}
	for role, place := range map[string]func(*channel.Subscription){
		"a step with Knative's retries": func(s *channel.Subscription) { s.Subscriber, s.Unrepeatable, s.StockRetry = &bank.Target, true, true },
		"a reply":                       func(s *channel.Subscription) { s.Reply = bank },
		"a dead letter sink":            func(s *channel.Subscription) { s.Subscriber.URL, s.DeadLetter = "http://refuses", bank },
	} {
		for name, tt := range map[string]struct {
			first          func(*egress.Request) egress.Result
			calls, letters int
		}{
			"accepts":    {Accept, 1, 0},
			"hangs up":   {HangsUp, 1, 1},
			"says 500":   {Status(500, ""), 1, 1},
			"says 504":   {Status(504, ""), 1, 1},
			"says 429":   {Status(429, ""), 2, 0},
			"is down":    {IsDown, 2, 0},
			"is cut off": {After(time.Minute, HangsUp), 1, 1},
		} {
			Bubble(t, role+" "+name, func(t *testing.T) {
				w := NewPayloadWorld(t)
				defer w.Stop()
				var calls atomic.Int64
				w.Step("http://s0", PassOn(0))
				w.Step("http://refuses", Status(400, ""))
				w.Step("http://bank", func(q *egress.Request) egress.Result {
					if calls.Add(1) == 1 {
						return tt.first(q)
					}
					return Accept(q)
				})
				c := Sequence(1, channel.Always, func(_ int, s *channel.Subscription) {
					s.Policy = egress.Policy{Retry: 10, Delay: 5 * time.Second}
					place(s)
				})[0]
				w.Apply(c)
				w.Publish("c0", NewEvent("1"))
				w.Sleep(30 * time.Second)
				w.CrashAndStart(c)
				w.Sleep(10 * time.Minute)
				if w.WantCalls("http://bank", tt.calls); len(w.AllLetters()) != tt.letters {
					t.Fatalf("got the dead letters %+v, want %d", w.AllLetters(), tt.letters)
				}
				for _, l := range w.AllLetters() {
					why := history.Reason(l.Status, l.Reason, l.Answer)
					if strings.HasPrefix(why, "answered 400; its dead letter sink") != (role == "a dead letter sink") {
						t.Errorf("the dead letter says %q", why)
					}
				}
				w.RedriveAll()
				w.Sleep(time.Minute)
				w.WantCalls("http://bank", tt.calls+tt.letters)
			})
		}
	}
}

// Each letter is a step, and b is not repeatable until the last version. The event enters in the first version, and b is called in the
// version before the last.
func TestAtMostOnce_NoEditForgetsACallThatWasCutOff(t *testing.T) {
	for _, versions := range []string{"abc ac", "bc c", "abc axc", "bc xc", "abc axyc", "abc abc", "bc cb", "ab a", "c bc c"} {
		Bubble(t, versions, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			edits, all := EditWorld{World: w.World}, strings.Fields(versions)
			edits.Heal("acxy")
			w.Step("http://b", After(time.Minute, HangsUp))
			table := func(letters string, paused bool) []*channel.Channel {
				channels := Steps(letters, egress.Policy{})
				for i, c := range channels {
					c.Subscriptions[0].Unrepeatable, c.Subscriptions[0].Paused = letters[i] == 'b', paused
				}
				return channels
			}
			w.Apply(table(all[0], true)...)
			w.Publish("c0", NewEvent("1"))
			w.Apply(table(all[len(all)-2], false)...)
			w.Sleep(30 * time.Second)
			w.Crash()
			w.Start(func(c *channel.Config) { c.Claims = w.Claims })
			w.Apply(table(all[len(all)-2], true)...)
			edited, former := Steps(all[len(all)-1], egress.Policy{Retry: 3}), table(all[len(all)-2], false)
			edited[len(edited)-1].Subscriptions[0].Reply = ToURL("end")
			for _, c := range former[min(len(edited), len(former)):] {
				c.Draining, edited = true, append(edited, c)
			}
			w.Apply(edited...)
			w.Sleep(10 * time.Minute)
			for step, calls := range map[string]int{"b": 1, "c": 0, "x": 0, "end": 0} {
				w.WantCalls("http://"+step, calls)
			}
			if letters := w.AllLetters(); len(letters) != 1 || !strings.Contains(letters[0].Reason, "outcome unknown") {
				t.Fatalf("got the dead letters %+v, want an unknown outcome", letters)
			}
			edits.Heal("b")
			w.Step("http://end", Accept)
			w.Redrive(channel.LetterChoice{SkipRemoved: true}, 0)
			w.Sleep(time.Minute)
			w.WantCalls("http://end", 1)
		})
	}
}

func TestAtMostOnce_TheSecondHolderOfARecordWaitsForALiveCaller(t *testing.T) {
	for _, away := range []time.Duration{0, 2 * time.Minute} {
		Bubble(t, fmt.Sprint("the payload store is away for ", away), func(t *testing.T) {
			w := NewPayloadWorld(t, func(c *channel.Config) {
				twice := faultbackend.Rule{Op: faultbackend.Receive, First: 1, Fault: faultbackend.Fault{Do: faultbackend.Duplicate}}
				c.Backend = faultbackend.New(c.Backend, faultbackend.Script(twice))
			})
			defer w.Stop()
			w.Step("http://s0", After(3*time.Minute, Accept))
			w.Apply(Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Unrepeatable = true })...)
			w.Publish("c0", NewEvent("1"))
			w.Sleep(5 * time.Second)
			w.Blobs.Down(claimcheck.ErrUnavailable)
			w.Sleep(away)
			w.Blobs.SetPlan(nil)
			if wantCharges(w, t, 1, 0); len(w.Endings()) != 2 {
				t.Errorf("the tasks have ended as %v, want two endings", w.Endings())
			}
		})
	}
}

func TestAtMostOnce_AnotherProcessWaitsForTheCallersHeartbeat(t *testing.T) {
	for _, away := range []time.Duration{0, 2 * time.Minute} {
		Bubble(t, fmt.Sprint("the payload store is away for ", away), func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.Step("http://s0", After(3*time.Minute, Accept))
			table := Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Unrepeatable = true })
			w.Apply(table...)
			w.Publish("c0", NewEvent("1"))
			w.Sleep(time.Second)
			defer w.Dispatcher.Close(t.Context())
			w.Backend.(*membackend.Backend).Kill() // the process lives on, but loses its record
			w.Backend = w.Store.Connect()
			w.Start(func(c *channel.Config) { c.Claims = w.Claims })
			w.Apply(table...)
			w.Sleep(5 * time.Second)
			w.Blobs.Down(claimcheck.ErrUnavailable)
			w.Sleep(away)
			w.Blobs.SetPlan(nil)
			if wantCharges(w, t, 1, 0); w.Lag("c0", "u0") != 0 {
				t.Error("the record is not settled")
			}
		})
	}
}
