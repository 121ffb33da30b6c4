package engine_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/letters"
)

// retaining returns a Sequence whose first channel retains delivered events.
func retaining(n int, mode channel.ShortCircuit, keep time.Duration) []*channel.Channel {
	table := Sequence(n, mode, nil)
	table[0].Retain = keep
	return table
}

func TestReplay_SendsRetainedEventsThroughTheFlowAgain(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Always, channel.Never} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := NewWorld(t)
			defer w.Stop()
			w.Step("http://s0", Reply(func(in *event.Event) *event.Event {
				return &event.Event{SpecVersion: "1.0", ID: in.ID, Source: "s0", Type: "resized", Data: in.Data}
			}))
			w.Step("http://s1", Accept)
			w.Step("http://sibling", Accept)
			table := retaining(2, mode, 24*time.Hour)
			table[0].Subscriptions = append(table[0].Subscriptions, &channel.Subscription{
				UID: "sibling", Namespace: "ns", Name: "sibling", Subscriber: &egress.Target{URL: "http://sibling"},
			})
			w.Apply(table...)
			began := time.Now()
			for i := range 10 {
				w.Publish("c0", NewEvent(fmt.Sprint(i)).With(event.Attribute{Name: "mine", Value: "x"}))
				time.Sleep(time.Hour)
			}
			first := channel.ReplayChoice{Of: func(_ string, s *channel.Subscription) bool { return s.UID == "u0" }}
			if got := w.Delivered(first); got.Events != 10 || got.Bytes != 90 || got.First.Sub(began) > time.Second || got.Last.Sub(began) < 9*time.Hour {
				t.Errorf("kept are %+v", got)
			}
			for range 2 { // a replay does not consume the retained events
				before := len(w.Called("http://s0"))
				some := first
				some.Since, some.Until = began.Add(150*time.Minute), began.Add(330*time.Minute)
				if p := w.Replay(some, nil, 0); p.Done != 3 || p.Failed != 0 || p.OrderLost {
					t.Errorf("ended with %+v", p)
				}
				time.Sleep(time.Minute)
				calls := w.Called("http://s0")[before:]
				if len(calls) != 3 {
					t.Fatalf("the step was called %d times, want with the 3 events of these hours", len(calls))
				}
				for _, c := range calls {
					if e := c.Event; !strings.Contains("345", e.ID) || e.Source != "test" || e.Get("mine") != "x" || e.Get(channel.ReplayAttribute) == "" {
						t.Errorf("it got %+v", e)
					}
				}
			}
			calls := w.Called("http://s1")
			if len(calls) != 16 || calls[0].Event.Get(channel.ReplayAttribute) != "" || calls[15].Event.Get(channel.ReplayAttribute) == "" {
				t.Errorf("the next step was called %d times, the last time with %+v", len(calls), calls[len(calls)-1].Event)
			}
			if n := len(w.Called("http://sibling")); n != 10 {
				t.Errorf("the other subscription was called %d times, want once with each event", n)
			}
			left := w.Backlog("c0", "u0")
			if left.Unsettled.Records+left.Kept.Records != 0 || left.Retained.Records != 10 || !left.Oldest().Equal(left.Retained.Oldest) {
				t.Errorf("left are %+v, want what was delivered, and not what was sent again", left)
			}
		})
	}
}

func TestReplay_IsReportedBeforeTheStepReceivesTheEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", Accept)
		table := retaining(1, channel.Always, time.Hour)
		w.Apply(table...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Minute)
		w.Apply(Pausing(table, table[0].Subscriptions[0].UID)...)
		w.Replay(channel.ReplayChoice{}, nil, 0)
		if got := fmt.Sprint(w.Endings()); got != "[completed replayed]" {
			t.Errorf("the endings are %s", got)
		}
	})
}

func TestReplay_ToAnAddressBypassesTheFlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", Accept)
		w.Apply(retaining(2, channel.Always, time.Hour)...)
		for i := range 20 {
			w.Publish("c0", NewEvent(fmt.Sprint(i)))
		}
		time.Sleep(time.Second)
		down := 3
		w.Step("http://new", func(r *egress.Request) egress.Result {
			switch {
			case r.Event.ID == "7":
				return Status(400, "not that one")(r)
			case r.Event.ID == "8" && down > 0:
				down--
				return Status(503, "")(r)
			}
			return PassOn(7)(r)
		})
		to := &egress.Target{URL: "http://new"}
		p := w.Replay(channel.ReplayChoice{}, to, 0)
		if p.Of != 20 || p.Looked != 20 || p.Done != 19 || p.Failed != 1 || !strings.Contains(fmt.Sprint(p.Why), "event 7: it was refused") {
			t.Errorf("ended with %+v", p)
		}
		time.Sleep(time.Minute)
		if a, b := len(w.Called("http://s0")), len(w.Called("http://s1")); a != 20 || b != 20 {
			t.Errorf("the steps were called %d and %d times, want once with each event", a, b)
		}
		err := w.Dispatcher.Replay(t.Context(), channel.ReplayChoice{}, &egress.Target{URL: "http://nobody"}, 0, func(channel.LetterProgress) {})
		if err == nil || !strings.Contains(err.Error(), "http://nobody does not answer") {
			t.Errorf("to where nobody is: %v", err)
		}
	})
}

func TestReplay_ObeysItsRateAndCanBeStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", Accept)
		table := retaining(1, channel.Never, 24*time.Hour)
		table[0].Ordered = true
		w.Apply(table...)
		for i := range 1000 {
			w.Publish("c0", NewEvent(fmt.Sprint(i)).With(event.Attribute{Name: "partitionkey", Value: "k"}))
		}
		time.Sleep(time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		var last channel.LetterProgress
		err := w.Dispatcher.Replay(ctx, channel.ReplayChoice{}, nil, 20, func(p channel.LetterProgress) { last = p })
		if !errors.Is(err, context.DeadlineExceeded) || last.Done < 195 || last.Done > 205 || !last.OrderLost {
			t.Errorf("after 10 s at 20 a second: %+v, %v", last, err)
		}
		time.Sleep(time.Minute)
		if n := len(w.Called("http://s0")) - 1000; n != int(last.Done) {
			t.Errorf("%d arrived, after %d were sent", n, last.Done)
		}
		other := channel.ReplayChoice{Resume: last.Resume, Fits: func(e *event.Event) bool { return e.ID != "5" }}
		if _, err := w.Dispatcher.Delivered(t.Context(), other); !errors.Is(err, letters.ErrResume) {
			t.Errorf("resuming with other events: %v", err)
		}
		rest := channel.ReplayChoice{Resume: last.Resume, Since: time.Now()} // the token has the original time range
		if shown, p := w.Delivered(rest), w.Replay(rest, nil, 0); p.Done != 1000-last.Done || shown.Events != p.Done || p.Resume != "" {
			t.Errorf("resuming after %d events shows %d, and ends with %+v", last.Done, shown.Events, p)
		}
		if p := w.Replay(channel.ReplayChoice{Limit: 7, Fits: func(e *event.Event) bool { return strings.HasSuffix(e.ID, "3") }}, nil, 0); p.Done != 7 {
			t.Errorf("with a limit: %+v", p)
		}
	})
}

func TestRetain_IsLimitedByAgeAndSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t, func(c *channel.Config) { c.Tuning.RetainBytes = 100_000 })
		defer w.Stop()
		w.Step("http://s0", Accept)
		table := retaining(1, channel.Never, 24*time.Hour)
		w.Apply(table...)
		for i := range 1000 {
			e := NewEvent(fmt.Sprint(i))
			e.Data = make([]byte, 1000)
			w.Publish("c0", e)
			time.Sleep(time.Second)
		}
		time.Sleep(2 * time.Minute)
		got := w.Delivered(channel.ReplayChoice{})
		if got.Bytes < 70_000 || got.Bytes > 100_000 || time.Since(got.Last) > 3*time.Minute {
			t.Errorf("kept are %+v, want the last ones, of 100,000 bytes or a little less", got)
		}
		time.Sleep(23 * time.Hour)
		if still := w.Delivered(channel.ReplayChoice{}); still.Events != got.Events {
			t.Errorf("%d are left within their time, want %d", still.Events, got.Events)
		}
		time.Sleep(5 * time.Hour)
		if left := w.Backlog("c0", "u0"); left != (channel.Backlog{}) {
			t.Errorf("left after their time are %+v", left)
		}

		w.Publish("c0", NewEvent("last"))
		time.Sleep(time.Minute)
		off := *table[0]
		off.Retain = 0
		w.Apply(&off)
		time.Sleep(6 * time.Hour)
		if left := w.Backlog("c0", "u0"); left != (channel.Backlog{}) {
			t.Errorf("left of a channel that keeps none any more are %+v", left)
		}
	})
}

// failingRetention is a backend that calls its publish function instead of storing an event that is retained for replay.
type failingRetention struct {
	backend.SideKeeper
	publish func(context.Context) error
}

func (u failingRetention) Publish(ctx context.Context, log string, r *backend.Record) error {
	if backend.IsRetained(log) {
		return u.publish(ctx)
	}
	return u.SideKeeper.Publish(ctx, log, r)
}

func TestRetain_AFailedWriteDoesNotBlockDelivery(t *testing.T) {
	for name, publish := range map[string]func(context.Context) error{
		"it is refused": func(context.Context) error { return backend.ErrFull },
		"nobody answers": func(ctx context.Context) error {
			<-ctx.Done()
			return errors.Join(ctx.Err(), backend.ErrUnavailable)
		},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewWorld(t, func(c *channel.Config) {
				c.Backend = failingRetention{c.Backend.(backend.SideKeeper), publish}
			})
			defer w.Stop()
			w.Step("http://s0", Accept)
			w.Apply(retaining(1, channel.Never, time.Hour)...)
			for i := range 1000 {
				w.Publish("c0", NewEvent(fmt.Sprint(i)))
			}
			time.Sleep(11 * time.Second) // retention pauses after its second timeout
			if n, left := len(w.Called("http://s0")), w.Lag("c0", "u0"); n != 1000 || left != 0 {
				t.Errorf("%d events were delivered, and %d are left", n, left)
			}
			count := make(map[channel.Ending]int)
			for _, e := range w.Endings() {
				count[e]++
			}
			if count[channel.Completed] != 1000 || count[channel.Unretained] != 1000 {
				t.Errorf("records ended %v", count)
			}
		})
	}
}

// When the store is full, retained events are deleted to free space for new events.
func TestRetain_FreesSpaceForNewEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		w.Stop()
		w.Store = membackend.NewStore(membackend.Options{MaxBytes: 100_000})
		w.Backend = w.Store.Connect()
		w.Start()
		defer w.Stop()
		w.Step("http://s0", Accept)
		w.Apply(retaining(1, channel.Never, time.Hour)...)
		refused := 0
		for i := range 500 {
			e := NewEvent(fmt.Sprint(i))
			e.Data = make([]byte, 1000)
			v := w.Dispatcher.Hold()
			c := v.ByName("ns", "c0")
			if w.Dispatcher.Room(c) != nil || w.Dispatcher.Publish(t.Context(), c, e) != nil {
				refused++
			}
			v.Release()
			time.Sleep(time.Second)
		}
		if refused > 60 {
			t.Errorf("%d of 500 events were refused", refused)
		}
	})
}

// A rollback deletes retained events, because an older release would never delete them.
func TestRetain_ARollbackDeletesRetainedEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", Accept)
		w.Apply(retaining(1, channel.Never, 24*time.Hour)...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Minute)
		to := channel.Rollback{}
		for _, want := range []int64{1, 0} {
			if waited, letters, err := w.Dispatcher.RollBack(t.Context(), to); waited+letters != 0 || err != nil {
				t.Errorf("%d waited, %d letters, %v", waited, letters, err)
			}
			if got := w.Backlog("c0", "u0").Retained.Records; got != want {
				t.Errorf("%d are kept, want %d", got, want)
			}
			to.Letters = io.Discard
		}
	})
}

// editRetaining is like EditWorld.Edit, but every step retains its events. Removed channels leave the table after a minute.
func editRetaining(w EditWorld, letters string, paused bool) {
	table := Steps(letters, egress.Policy{Retry: 100, Delay: time.Hour, Backoff: egress.Linear})
	table[len(table)-1].Subscriptions[0].Reply, table[0].Subscriptions[0].Paused = ToURL("end"), paused
	for _, c := range table {
		c.Retain = 24 * time.Hour
	}
	v := w.Dispatcher.Hold()
	former := v.Table().Channels
	v.Release()
	draining := slices.Clone(table)
	for _, c := range former[min(len(table), len(former)):] {
		lost := *c
		lost.Draining, draining = true, append(draining, &lost)
	}
	w.Apply(draining...)
	time.Sleep(time.Minute)
	w.Apply(table...)
}

func TestReplay_AReplayAfterAnEditSendsEachEventOnceFromTheNamedStep(t *testing.T) {
	const delivered, retries, paused = "delivered", "retries at b", "not called yet"
	for _, tt := range []struct{ before, after, state, step, want string }{
		{"abc", "bc", retries, "", "bc"},
		{"abc", "bc", retries, "b", "abc"},
		{"abc", "c", retries, "", "c"},
		{"bc", "c", retries, "", "c"},
		{"bc", "xbc", retries, "", "xbc"},
		{"bc", "xbc", retries, "b", "bc"},
		{"abc", "bc", paused, "", "bc"},
		{"bc", "xbc", paused, "", "xbc"},
		{"ab", "xab", delivered, "", "xab"},
		{"ab", "xab", delivered, "a", "ab"},
		{"ab", "xab", delivered, "x", ""},
		{"abc", "bc", delivered, "", "bc"},
		{"abcd", "bcd", delivered, "c", "abcd"},
		{"abc", "bc", delivered, "c", "abc"}, // the shorter flow no longer has the third channel, where step c retained the event
		{"abc", "c", delivered, "c", "abc"},
		{"abc", "c", delivered, "", "c"},
		{"abc", "ab", delivered, "a", "ab"},
		{"abc", "cba", delivered, "", "cba"},
	} {
		Bubble(t, strings.Join([]string{tt.before, "to", tt.after, tt.state, "from", tt.step}, " "), func(t *testing.T) {
			w := NewEditWorld(t, 500)
			defer w.Stop()
			if tt.state != retries {
				w.Heal("b")
			}
			editRetaining(w, tt.before, tt.state == paused)
			w.Publish("c0", NewEvent("1"))
			time.Sleep(time.Second)
			w.Heal("b")
			editRetaining(w, tt.after, false)
			time.Sleep(time.Hour)
			first := routesOf(w)
			c := channel.ReplayChoice{Entered: tt.step == "", Of: func(_ string, s *channel.Subscription) bool {
				return s.Part.Number == strings.Index(tt.after, tt.step)
			}}
			shown, p := w.Delivered(c).Events, w.Replay(c, nil, 0)
			got := strings.TrimSpace(strings.TrimPrefix(routesOf(w), first))
			if n := int64(min(1, len(tt.want))); got != tt.want || shown != n || p.Done != n {
				t.Errorf("%d shown and %d sent, which have gone %q, want %q", shown, p.Done, got, tt.want)
			}
		})
	}
}

func TestMoveRetained_KeepsThePayloadForAReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		edits := EditWorld{World: w.World}
		edits.Heal("a")
		w.Step("http://b", Accept)
		editRetaining(edits, "ab", false)
		w.Publish("c0", w.Large("1", make([]byte, 1<<20)))
		w.Sleep(time.Minute)
		names, _ := w.Store.Connect().SideLogs(t.Context())
		at := slices.IndexFunc(names, func(name string) bool { return letters.RetainsFor(name, channel.Group{Log: "ns/c1", UID: "u1"}) })
		if err := letters.MoveRetained(t.Context(), w.Backend, w.Checkroom, names[at], 1, channel.Group{Log: "ns/c0", UID: "u0"}); err != nil {
			t.Fatal(err)
		}
		w.Replay(channel.ReplayChoice{Of: func(_ string, s *channel.Subscription) bool { return s.Part.Number == 1 }}, nil, 0)
		w.Sleep(time.Minute)
		w.WantCalls("http://b", 2)
	})
}

func TestReplay_AReplayAfterAnEditReachesEachBranchOnce(t *testing.T) {
	for _, tt := range [][2]string{{"abx", "bx"}, {"ab", "xab"}, {"abx", "xba"}, {"abx", "x"}, {"ab", "ax"}} {
		Bubble(t, tt[0]+" to "+tt[1], func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.Step("http://reply", Accept)
			for _, name := range []string{"a", "b", "x"} {
				w.Step("http://"+name, AnswerAs(name))
			}
			apply := func(letters string) {
				table := LetteredJoin(letters)
				table[0].Retain = time.Hour
				w.Apply(table...)
			}
			apply(tt[0])
			w.Publish("p", NewEvent("1"))
			w.Sleep(time.Minute)
			apply(tt[1])
			w.Replay(channel.ReplayChoice{Entered: true}, nil, 0)
			w.Sleep(time.Minute)
			for _, name := range []string{"a", "b", "x"} {
				w.WantCalls("http://"+name, strings.Count(tt[0]+tt[1], name))
			}
			w.WantCalls("http://reply", 2)
		})
	}
}

func TestRetain_ResumesRightAfterAShortOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		back := time.Now().Add(5500 * time.Millisecond) // too late for the first event alone
		w := NewWorld(t, func(c *channel.Config) {
			c.Backend = failingRetention{c.Backend.(backend.SideKeeper), func(context.Context) error {
				return map[bool]error{true: backend.ErrUnavailable}[time.Now().Before(back)]
			}}
		})
		defer w.Stop()
		w.Step("http://s0", Accept)
		w.Apply(retaining(1, channel.Never, time.Hour)...)
		for i := range 10 {
			w.Publish("c0", NewEvent(fmt.Sprint(i)))
			time.Sleep(2 * time.Second)
		}
		if lost := slices.DeleteFunc(w.Endings(), func(e channel.Ending) bool { return e != channel.Unretained }); len(lost) != 1 {
			t.Errorf("%d events are not retained, want 1", len(lost))
		}
	})
}
