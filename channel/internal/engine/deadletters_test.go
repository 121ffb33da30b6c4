package engine_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// A dead letter that cannot be stored now waits, whatever the reason, and its step is not called again.
func TestDeadLetters_WaitUntilTheyCanBeStored(t *testing.T) {
	for name, fault := range map[string]faultbackend.Fault{
		"the disk is full":    {Do: faultbackend.Fail, Err: backend.ErrFull},
		"the backend is away": {Do: faultbackend.Fail, Err: backend.ErrUnavailable},
	} {
		for _, op := range []faultbackend.Op{faultbackend.Publish, faultbackend.EnsureLog} {
			Bubble(t, fmt.Sprint(name, ", ", op), func(t *testing.T) {
				w := NewWorld(t)
				w.Stop()
				faults := faultbackend.New(w.Store.Connect(), nil)
				w.Backend = faults
				w.Start()
				defer w.Stop()
				w.Step("http://s0", Status(400, ""))
				w.Apply(Sequence(1, channel.Never, nil)...)
				faults.SetPlan(func(c faultbackend.Call) faultbackend.Fault {
					if c.Op == op && strings.Contains(c.Log, "dead-letters") {
						return fault
					}
					return faultbackend.Fault{}
				})
				const n = 20
				for i := range n {
					w.Publish("c0", NewEvent(fmt.Sprint(i)))
				}
				time.Sleep(time.Hour)
				synctest.Wait()
				if left := w.Backlog("c0", "u0"); left.Unsettled.Records != n || left.Kept.Records != 0 {
					t.Errorf("left are %+v, want %d events that wait", left, n)
				}
				faults.SetPlan(nil)
				time.Sleep(time.Hour)
				if left := w.Backlog("c0", "u0"); left.Unsettled.Records != 0 || left.Kept.Records != n {
					t.Errorf("left are %+v, want %d dead letters", left, n)
				}
				if calls := len(w.Called("http://s0")); calls != n {
					t.Errorf("the step was called %d times, want %d", calls, n)
				}
			})
		}
	}
}

// The process starts while no broker is reachable. It must still store dead letters once a broker is up.
func TestDeadLetters_AreStoredOnABrokerThatJustBecameAvailable(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t)
		w.Stop()
		swap := swapbackend.New(swapbackend.Config{Home: func(string) string { return "broker" }})
		w.Backend = swap
		w.Start()
		defer w.Stop()
		w.Step("http://s0", Status(400, ""))
		synctest.Wait()
		if err := swap.Add("broker", w.Store.Connect()); err != nil {
			t.Fatal(err)
		}
		w.Apply(Sequence(1, channel.Never, nil)...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Minute)
		if got := fmt.Sprint(w.Endings()); got != "[kept]" {
			t.Errorf("records ended %s", got)
		}
	})
}

// If the failure details make a dead letter too large for a record, the event is stored without them.
func TestDeadLetters_AreStoredWithoutACauseThatDoesNotFit(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t)
		w.Stop()
		w.Store = membackend.NewStore(membackend.Options{MaxRecordBytes: 4096})
		w.Backend = w.Store.Connect()
		w.Start()
		defer w.Stop()
		w.Step("http://s0", Status(400, strings.Repeat("no", 500)))
		w.Apply(Sequence(1, channel.Never, nil)...)
		e := NewEvent("1")
		e.Data = make([]byte, 4096-100)
		w.Publish("c0", e)
		time.Sleep(time.Minute)
		if all := w.Letters(channel.DeadLetterQuery{}); len(all) != 1 || all[0].ID != "1" {
			t.Fatalf("kept are %+v, want the event", all)
		}
		w.Step("http://s0", Accept)
		if p := w.Redrive(channel.LetterChoice{}, 0); p.Done != 1 {
			t.Errorf("sent again: %+v", p)
		}
		time.Sleep(time.Minute)
		if left := w.Backlog("c0", "u0"); left != (channel.Backlog{}) {
			t.Errorf("left are %+v", left)
		}
	})
}

// fullOfLetters returns a world with one step, which answers 400 while refuse is true.
func fullOfLetters(t *testing.T, limit int64, edit func([]*channel.Channel)) (w *World, refuse *atomic.Bool) {
	w = NewWorld(t)
	w.Stop()
	w.Store = membackend.NewStore(membackend.Options{MaxBytes: 1 << 30}) // of this 1 GiB, one step's dead letters may use 128 MiB
	w.Backend = w.Store.Connect()
	w.Start(func(c *channel.Config) { c.Tuning.DeadLetters.Bytes = limit })
	refuse = new(atomic.Bool)
	refuse.Store(true)
	w.Step("http://s0", func(q *egress.Request) egress.Result {
		if refuse.Load() {
			return Status(400, "")(q)
		}
		return Accept(q)
	})
	table := Sequence(1, channel.Never, nil)
	if edit != nil {
		edit(table)
	}
	w.Apply(table...)
	return w, refuse
}

// sendLarge publishes n events of 500 KB each, and returns the number of stored dead letters a minute later.
func sendLarge(w *World, round string, n int) (kept int64) {
	for i := range n {
		e := NewEvent(fmt.Sprint(round, i))
		e.Data = make([]byte, 500_000)
		w.Publish("c0", e)
		time.Sleep(time.Second)
	}
	time.Sleep(time.Minute)
	return w.Backlog("c0", "u0").Kept.Records
}

func TestDeadLetters_PauseTheirStepWhenTheirSpaceIsFull(t *testing.T) {
	if RaceEnabled {
		t.Skip(LargeData)
	}
	for name, edit := range map[string]func([]*channel.Channel){
		"in any order":  nil,
		"in key order":  func(c []*channel.Channel) { c[0].Ordered = true },
		"after a start": nil,
	} {
		Bubble(t, name, func(t *testing.T) {
			w, refuse := fullOfLetters(t, 0, edit)
			defer func() { w.Stop() }()
			const n = 300
			kept := sendLarge(w, "", n)
			left := w.Backlog("c0", "u0").Unsettled.Records
			if kept+left != n || kept < 260 || kept > 290 {
				t.Fatalf("%d are kept and %d wait, want all %d, and some 270 kept", kept, left, n)
			}
			var full *channel.DeadLettersError
			if s, _ := w.Dispatcher.State("u0"); !errors.As(s.Err, &full) || s.DeadLetterFill < 1 {
				t.Errorf("state is %+v, want the step to be paused", s)
			}
			if name == "after a start" {
				w.Stop()
				w.Start()
				table := Sequence(1, channel.Never, nil)
				w.Apply(table...)
				if again := sendLarge(w, "again", 50); again != kept {
					t.Errorf("%d are kept after a start, and %d before", again, kept)
				}
			}
			refuse.Store(false)
			if err := w.Dispatcher.DropLetters(t.Context(), channel.LetterChoice{Limit: 100}, func(channel.LetterProgress) {}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
			if left := w.Backlog("c0", "u0").Unsettled.Records; left != 0 {
				t.Errorf("%d events wait although there is room again", left)
			}
			if s, _ := w.Dispatcher.State("u0"); s.Err != nil || s.DeadLetterFill > 0.9 {
				t.Errorf("state is %+v", s)
			}
		})
	}
}

// Each process detects on its own that the dead letters have used up their space, even if other processes stored them.
func TestDeadLetters_PauseTheirStepInAllProcesses(t *testing.T) {
	if RaceEnabled {
		t.Skip(LargeData)
	}
	Bubble(t, "", func(t *testing.T) {
		w, refuse := fullOfLetters(t, 0, nil)
		defer w.Stop()
		other := &World{T: t, Store: w.Store, Backend: w.Store.Connect(), Steps: w.Steps}
		other.Start()
		defer other.Stop()
		other.Apply(Sequence(1, channel.Never, nil)...)
		if kept := sendLarge(w, "", 400); kept < 250 || kept > 300 {
			t.Errorf("%d are kept, want some 270", kept)
		}
		if a, b := len(w.Called("http://s0")), len(other.Called("http://s0")); a < 5 || b < 5 {
			t.Errorf("the processes called the step %d and %d times: not both work", a, b)
		}
		refuse.Store(false)
		if err := other.Dispatcher.DropLetters(t.Context(), channel.LetterChoice{}, func(channel.LetterProgress) {}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if left := w.Backlog("c0", "u0"); left != (channel.Backlog{}) {
			t.Errorf("left are %+v", left)
		}
	})
}

// A step is paused because its dead letter storage is full. Its log must still be able to move to another backend.
func TestDeadLetters_ALogMovesWhileItsStepIsPausedForDeadLetters(t *testing.T) {
	if RaceEnabled {
		t.Skip(LargeData)
	}
	Bubble(t, "", func(t *testing.T) {
		w, refuse := fullOfLetters(t, 0, nil)
		w.Stop()
		swap := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
		for _, name := range []string{"a", "b"} {
			if err := swap.Add(name, membackend.New(membackend.Options{MaxBytes: 1 << 30})); err != nil {
				t.Fatal(err)
			}
		}
		w.Backend = swap
		w.Start()
		defer w.Stop()
		table := Sequence(1, channel.Never, nil)
		w.Apply(table...)
		const n = 400
		kept := sendLarge(w, "", n)
		log, began := table[0].Log(), time.Now()
		for p := swap.Place(log.Name); p.Home != "b" || p.Moving(); time.Sleep(time.Second) {
			if w.Backlog("c0", "u0").Kept.Records == n || time.Since(began) > 2*time.Hour {
				t.Fatalf("after hours the log is at %+v, with %+v", p, w.Backlog("c0", "u0"))
			}
			var err error
			if p, err = swap.Step(t.Context(), log, []string{"u0"}, "b"); err == nil {
				err = swap.Set(log.Name, p)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if left := w.Backlog("c0", "u0"); left.Kept.Records > kept+20 || left.Kept.Records+left.Unsettled.Records != n {
			t.Errorf("left are %+v, want %d dead letters, and %d in all", left, kept, n)
		}
		refuse.Store(false)
		if p := w.Redrive(channel.LetterChoice{}, 0); p.Done < kept {
			t.Errorf("sent again: %+v", p)
		}
		time.Sleep(time.Minute)
		if left := w.Backlog("c0", "u0"); left != (channel.Backlog{}) {
			t.Errorf("left are %+v", left)
		}
	})
}

// Expired dead letters are deleted, which frees space for new ones.
func TestDeadLetters_APausedStepResumesWhenTheyExpire(t *testing.T) {
	if RaceEnabled {
		t.Skip(LargeData)
	}
	Bubble(t, "", func(t *testing.T) {
		w, refuse := fullOfLetters(t, 0, func(c []*channel.Channel) { c[0].KeepDeadLetters = 24 * time.Hour })
		defer w.Stop()
		sendLarge(w, "", 300)
		refuse.Store(false)
		time.Sleep(12 * time.Hour)
		if left := w.Backlog("c0", "u0").Unsettled.Records; left == 0 {
			t.Error("the step is not paused")
		}
		time.Sleep(13 * time.Hour)
		if left := w.Backlog("c0", "u0"); left != (channel.Backlog{}) {
			t.Errorf("left are %+v", left)
		}
	})
}

// Above a configured limit, the oldest dead letters are deleted. No more are deleted than necessary, even if their sizes differ.
func TestDeadLetters_TheOldestAreDroppedAboveTheLimit(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w, _ := fullOfLetters(t, 40_000_000, nil)
		defer w.Stop()
		if kept := sendLarge(w, "", 60); kept != 60 {
			t.Errorf("%d of 60 are kept within the limit", kept)
		}
		for i := range 5000 {
			w.Publish("c0", NewEvent(fmt.Sprint("small", i)))
		}
		time.Sleep(2 * time.Hour)
		if kept := w.Backlog("c0", "u0").Kept.Records; kept != 5060 {
			t.Errorf("%d of 5060 are kept within the limit", kept)
		}
		sendLarge(w, "more", 60)
		time.Sleep(2 * time.Hour)
		if kept := w.Backlog("c0", "u0").Kept.Records; kept < 5060 || kept > 5080 {
			t.Errorf("%d are kept, want 5000 small ones and some 75 large ones", kept)
		}
	})
}

// After a restart, the dead letters' total size is estimated from the oldest letters. Here they are large, so the estimate is far
// too high.
func TestDeadLetters_AnEstimateNeitherRemovesDeadLettersNorPausesTheirStep(t *testing.T) {
	for _, limit := range []int64{0, 200_000_000} {
		Bubble(t, fmt.Sprint("limit ", limit), func(t *testing.T) {
			w, _ := fullOfLetters(t, limit, nil)
			defer func() { w.Stop() }()
			sendLarge(w, "", 140)
			for i := range 2000 {
				w.Publish("c0", NewEvent(fmt.Sprint("small", i)))
			}
			time.Sleep(time.Minute)
			w.Stop()
			w.Start(func(c *channel.Config) { c.Tuning.DeadLetters.Bytes = limit })
			w.Apply(Sequence(1, channel.Never, nil)...)
			time.Sleep(2 * time.Hour)
			if kept := sendLarge(w, "more", 1); kept != 2141 {
				t.Errorf("%d of 2141 are kept", kept)
			}
		})
	}
}

func TestDeadLetters_ADropByAnotherProcessFreesTheirSpace(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w, _ := fullOfLetters(t, 40_000_000, nil)
		defer w.Stop()
		sendLarge(w, "", 78)
		other := &World{T: t, Store: w.Store, Backend: w.Store.Connect(), Steps: w.Steps}
		other.Start()
		other.Apply(Sequence(1, channel.Never, nil)...)
		if err := other.Dispatcher.DropLetters(t.Context(), channel.LetterChoice{}, func(channel.LetterProgress) {}); err != nil {
			t.Fatal(err)
		}
		other.Stop()
		for i := range 2000 {
			e := NewEvent(fmt.Sprint("small", i))
			e.Data = make([]byte, 3000)
			w.Publish("c0", e)
		}
		time.Sleep(2 * time.Hour)
		if kept := w.Backlog("c0", "u0").Kept.Records; kept != 2000 {
			t.Errorf("%d of 2000 are kept within the limit", kept)
		}
	})
}

func TestDeadLetters_AreStoredWithTheirReasonIfThereIsNoSink(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			var said bytes.Buffer
			w := NewWorld(t, func(c *channel.Config) {
				c.Logger = slog.New(slog.NewTextHandler(&said, &slog.HandlerOptions{Level: slog.LevelDebug}))
			})
			defer w.Stop()
			w.Step("http://s0", PassOn(0))
			w.Step("http://s1", Status(503, "out of order"))
			w.Apply(Sequence(2, mode, func(_ int, s *channel.Subscription) { s.Policy.Retry = 2 })...)
			began := time.Now()
			for i := range 200 {
				w.Publish("c0", NewEvent(fmt.Sprint(i)))
			}
			time.Sleep(time.Hour)
			for range 2 { // listing must not consume the dead letters
				all := w.Letters(channel.DeadLetterQuery{Channel: "ns/c1", Subscription: "ns/seq-1"})
				if len(all) != 100 {
					t.Fatalf("%d dead letters are listed, want the first 100", len(all))
				}
				got := all[0]
				if got.Time.Before(began) || got.Time.After(began.Add(10*time.Minute)) {
					t.Errorf("it was given up at %v", got.Time.Sub(began))
				}
				want := channel.DeadLetter{
					Channel: "ns/c1", Subscription: "ns/seq-1", ID: got.ID, Source: "test", Type: "t>0", Time: got.Time,
					Attempts: 3, Status: 503, Reason: "not a success: status 503", Answer: "out of order", Destination: "http://s1",
				}
				if got != want {
					t.Errorf("got  %+v\nwant %+v", got, want)
				}
			}
			if n := len(w.Letters(channel.DeadLetterQuery{Limit: 1000})); n != 200 {
				t.Errorf("%d dead letters in all, want 200", n)
			}
			if n := len(w.Letters(channel.DeadLetterQuery{Channel: "ns/c0"})); n != 0 {
				t.Errorf("%d dead letters of the first channel", n)
			}
			left := w.Backlog("c1", "u1")
			if left.Unsettled.Records != 0 || left.Kept.Records != 200 || left.Oldest().IsZero() {
				t.Errorf("left are %+v", left)
			}
			if n := strings.Count(said.String(), "/debug/dead-letters"); n < 1 || n > 3 {
				t.Errorf("it was said %d times:\n%s", n, &said)
			}
		})
	}
}

// withoutBrowser hides backend.Browser, so records can be listed only by receiving them.
type withoutBrowser struct{ backend.SideKeeper }

func TestDeadLetters_AreListedInPages(t *testing.T) {
	for _, browses := range []bool{true, false} {
		Bubble(t, fmt.Sprint("browser ", browses), func(t *testing.T) {
			w := NewWorld(t, func(c *channel.Config) {
				if !browses {
					c.Backend = withoutBrowser{c.Backend.(backend.SideKeeper)}
				}
			})
			defer w.Stop()
			w.Step("http://s0", Status(400, ""))
			w.Step("http://s1", Status(400, ""))
			w.Apply(Sequence(2, channel.Never, nil)...)
			want := make(map[string]bool)
			for i := range 50 {
				for _, name := range []string{"c0", "c1"} {
					id := fmt.Sprint(name, " ", i)
					w.Publish(name, NewEvent(id))
					want[id] = true
				}
			}
			time.Sleep(time.Minute)
			choice := channel.LetterChoice{Limit: 7}
			for page := 0; ; page++ {
				letters, err := w.Dispatcher.Letters(t.Context(), choice)
				if err != nil {
					t.Fatal(err)
				}
				for i := range letters {
					if !want[letters[i].ID] {
						t.Errorf("page %d has %s, which is on an earlier one or nowhere", page, letters[i].ID)
					}
					delete(want, letters[i].ID)
				}
				if len(letters) < choice.Limit {
					break
				}
				choice.After = letters[len(letters)-1].Cursor
			}
			if len(want) > 0 {
				t.Errorf("on no page are %v", want)
			}
			if _, err := w.Dispatcher.Letters(t.Context(), channel.LetterChoice{After: "nonsense"}); !errors.Is(err, channel.ErrCursor) {
				t.Errorf("what is no cursor: %v", err)
			}
		})
	}
}

func TestDeadLetters_AreLimitedByAgeAndSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t, func(c *channel.Config) {
			c.Tuning.DeadLetters = channel.DeadLetterLimits{Keep: 10 * time.Hour, Bytes: 50_000}
		})
		defer w.Stop()
		w.Step("http://s0", Status(400, ""))
		w.Apply(Sequence(1, channel.Never, nil)...)
		time.Sleep(2 * time.Second)
		for i := range 1000 {
			e := NewEvent(fmt.Sprint(i))
			e.Data = make([]byte, 1000)
			w.Publish("c0", e)
			time.Sleep(time.Second)
		}
		time.Sleep(2 * time.Hour)
		all := w.Letters(channel.DeadLetterQuery{Limit: 1000})
		if len(all) < 20 || len(all) > 50 || all[len(all)-1].ID != "999" {
			t.Errorf("%d are kept, want the last ones, of 50,000 bytes or a little less", len(all))
		}
		time.Sleep(6 * time.Hour)
		if n := len(w.Letters(channel.DeadLetterQuery{Limit: 1000})); n != len(all) {
			t.Errorf("%d are left within their time, want %d", n, len(all))
		}
		time.Sleep(4 * time.Hour)
		if n := len(w.Letters(channel.DeadLetterQuery{})); n != 0 {
			t.Errorf("%d are left after their time", n)
		}
		forgotten := 0
		for _, e := range w.Endings() {
			if e == channel.Forgotten {
				forgotten++
			}
		}
		if forgotten != 1000 {
			t.Errorf("observers were told of %d that are gone, want 1000", forgotten)
		}
	})
}

func TestDeadLetters_AreDroppedIfStoringIsOffOrUnsupported(t *testing.T) {
	for name, edit := range map[string]func(*channel.Config){
		"by the settings":              func(c *channel.Config) { c.Tuning.DeadLetters.Keep = -1 },
		"the backend has no side logs": func(c *channel.Config) { c.Backend = plain{c.Backend} },
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewWorld(t, edit)
			defer w.Stop()
			w.Step("http://s0", Status(400, ""))
			w.Apply(Sequence(1, channel.Never, nil)...)
			w.Publish("c0", NewEvent("1"))
			time.Sleep(time.Minute)
			if got := fmt.Sprint(w.Endings()); got != "[dropped]" {
				t.Errorf("records ended %s", got)
			}
		})
	}
}

// A channel's KeepDeadLetters overrides the dispatcher's setting.
func TestDeadLetters_AChannelOverridesTheirRetention(t *testing.T) {
	for _, tt := range []struct {
		settings, says time.Duration
		ending         string
		left           int64 // dead letters left after a day
	}{
		{0, -1, "[dropped]", 0},
		{-1, 48 * time.Hour, "[kept]", 1},
		{0, 12 * time.Hour, "[kept]", 0},
	} {
		Bubble(t, fmt.Sprint(tt.settings, tt.says), func(t *testing.T) {
			//lint:ignore SA1019 The deprecated field is released, and must keep working.
			w := NewWorld(t, func(c *channel.Config) { c.DeadLetters.Keep = tt.settings })
			defer w.Stop()
			w.Step("http://s0", Status(400, ""))
			channels := Sequence(1, channel.Never, nil)
			channels[0].KeepDeadLetters = tt.says
			w.Apply(channels...)
			w.Publish("c0", NewEvent("1"))
			time.Sleep(time.Minute)
			if got := fmt.Sprint(w.Endings()); got != tt.ending {
				t.Errorf("records ended %s, want %s", got, tt.ending)
			}
			time.Sleep(24 * time.Hour)
			if got := w.Backlog("c0", "u0").Kept.Records; got != tt.left {
				t.Errorf("%d are kept a day later, want %d", got, tt.left)
			}
		})
	}
}

func TestDeadLetters_AreStoredWhenTheirSinkIsRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", Status(400, "no"))
		w.Step("http://dls", Status(500, ""))
		w.Apply(Sequence(1, channel.Never, func(_ int, s *channel.Subscription) { ToSink(s) })...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Hour)
		w.Apply(Sequence(1, channel.Never, nil)...)
		time.Sleep(time.Hour)
		all := w.Letters(channel.DeadLetterQuery{})
		if len(all) != 1 || all[0].Destination != "http://s0" || all[0].Status != 400 || all[0].Answer != "no" {
			t.Errorf("kept are %+v", all)
		}
		if n := len(w.Called("http://s0")); n != 1 {
			t.Errorf("the step was called %d times", n)
		}
	})
}

// behindAnother returns a table with two steps: the same step as in fullOfLetters, and another that sends its replies there.
func behindAnother() []*channel.Channel {
	table := Sequence(2, channel.Always, nil)
	full, front := table[0], table[1]
	full.Subscriptions[0].Reply, front.Subscriptions[0].Reply = nil, &channel.Destination{Channel: full.LogName()}
	return table
}

// slowLag is a backend whose Lag takes a second.
type slowLag struct{ *membackend.Backend }

func (b slowLag) Lag(ctx context.Context, log, group string) (backend.Lag, error) {
	time.Sleep(time.Second)
	return b.Backend.Lag(ctx, log, group)
}

// restartSlowly restarts the dispatcher on a backend whose Lag calls take a second.
func restartSlowly(w *World) {
	w.Stop()
	w.Backend = slowLag{w.Store.Connect()}
	w.Start()
	w.Step("http://s1", Accept)
}

func TestDeadLetters_AStepThatIsPausedForItsDeadLettersIsNotCalledAfterAStart(t *testing.T) {
	if RaceEnabled {
		t.Skip(LargeData)
	}
	Bubble(t, "", func(t *testing.T) {
		w, refuse := fullOfLetters(t, 0, nil)
		defer func() { w.Stop() }()
		sendLarge(w, "", 300)
		refuse.Store(false)
		before := len(w.Called("http://s0"))
		for _, start := range []string{"in the first table", "in a later table"} {
			restartSlowly(w)
			if start == "in a later table" {
				other := Sequence(2, channel.Always, nil)[1]
				w.Apply(other)
				time.Sleep(time.Minute)
			}
			w.Apply(behindAnother()...)
			w.Publish("c1", NewEvent(start))
			time.Sleep(time.Minute)
			if calls := len(w.Called("http://s0")) - before; calls > 0 {
				t.Fatalf("%s: the step was called %d times", start, calls)
			}
			var full *channel.DeadLettersError
			if s, _ := w.Dispatcher.State("u0"); !errors.As(s.Err, &full) || full.Bytes < full.Room {
				t.Errorf("%s: state is %+v, want the step to be paused for a full room", start, s)
			}
		}
		if calls := len(w.Called("http://s1")); calls != 2 {
			t.Errorf("the step in front was called %d times, want 2", calls)
		}
	})
}

func TestDeadLetters_ManySmallOnesDoNotPauseTheirStepAfterARestart(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w, refuse := fullOfLetters(t, 0, nil)
		defer func() { w.Stop() }()
		for i := range 500 {
			w.Publish("c0", NewEvent(fmt.Sprint(i)))
		}
		time.Sleep(time.Minute)
		refuse.Store(false)
		restartSlowly(w)
		w.Apply(Sequence(1, channel.Never, nil)...)
		w.Publish("c0", NewEvent("after"))
		time.Sleep(time.Minute)
		if left := w.Backlog("c0", "u0"); left.Unsettled.Records != 0 || left.Kept.Records != 500 {
			t.Errorf("left are %+v, want only the 500 dead letters", left)
		}
	})
}

func TestDeadLetters_ALongAnswerIsCutBetweenLetters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://s0", Status(400, strings.Repeat("漢", 400)))
		w.Apply(Sequence(1, channel.Always, nil)...)
		w.Publish("c0", NewEvent("1"))
		w.Sleep(time.Minute)
		if got := w.Letters(channel.DeadLetterQuery{}); len(got) != 1 || got[0].Answer != strings.Repeat("漢", egress.MaxErrorBody/3) {
			t.Errorf("got %+v", got)
		}
	})
}
