package engine_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func deduplicatingWorld(t *testing.T) (*PayloadWorld, []*channel.Channel) {
	w := NewPayloadWorld(t)
	w.Step("http://s0", FreshReply("the same id for all"))
	w.Step("http://s1", Accept)
	c := AsSequence("flow", Sequence(2, channel.Never, nil))
	for _, each := range c {
		each.Deduplicate, each.Retain = time.Hour, 24*time.Hour
	}
	return w, c
}

func pausedDeduplicating() []*channel.Channel {
	c := AsSequence("flow", Sequence(2, channel.Never, func(_ int, s *channel.Subscription) { s.Paused = true }))
	c[0].Deduplicate = time.Hour
	return c
}

// acceptRequest stores e in the first channel as ingress does: it checks for a duplicate source and id before it returns.
func acceptRequest(w *PayloadWorld, e *event.Event) {
	w.World.T.Helper()
	v := w.Dispatcher.Hold()
	defer v.Release()
	if _, err := w.Dispatcher.Accept(w.World.T.Context(), v.ByName("ns", "c0"), e, ""); err != nil {
		w.World.T.Fatal(err)
	}
}

func wantFinished(w *PayloadWorld, n int) {
	w.World.T.Helper()
	if w.Sleep(time.Minute); len(w.Called("http://s1")) != n {
		w.World.T.Fatalf("%d runs have come to their end, want %d", len(w.Called("http://s1")), n)
	}
}

func TestDeduplication_AnIDIsRememberedForItsWindowFromTheFirstPost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := deduplicatingWorld(t)
		defer w.Stop()
		w.Apply(c...)
		for runs := 1; runs <= 4; runs++ {
			for range 3 {
				w.Publish("c0", NewEvent("1"))
				wantFinished(w, runs)
				w.Sleep(20 * time.Minute)
			}
		}
	})
}

// Whether two events are duplicates depends on when they were accepted, even if their records are read hours later.
func TestDeduplication_ComparesTheTimesOfAcceptance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := deduplicatingWorld(t)
		defer w.Stop()
		w.Apply(pausedDeduplicating()...)
		for _, pause := range []time.Duration{time.Minute, 2 * time.Hour, 3 * time.Hour} {
			acceptRequest(w, NewEvent("1"))
			w.Sleep(pause)
		}
		w.Apply(c...)
		wantFinished(w, 2)
	})
}

func TestDeduplication_LetsRedrivesAndReplaysPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := deduplicatingWorld(t)
		defer w.Stop()
		var keys []string
		w.Step("http://s0", func(r *egress.Request) egress.Result {
			if keys = append(keys, r.IdempotencyKey); len(keys) == 1 {
				return Status(400, "not yet")(r)
			}
			return FreshReply("a")(r)
		})
		w.Apply(c...)
		w.Publish("c0", NewEvent("1"))
		wantFinished(w, 0)
		w.Redrive(channel.LetterChoice{}, 0)
		wantFinished(w, 1)
		first := func(log string, _ *channel.Subscription) bool { return log == "ns/c0" }
		if err := w.Dispatcher.Replay(t.Context(), channel.ReplayChoice{Of: first}, nil, 0, func(channel.LetterProgress) {}); err != nil {
			t.Fatal(err)
		}
		if wantFinished(w, 2); len(keys) != 3 || keys[0] != keys[1] || keys[1] == keys[2] {
			t.Errorf("the keys of the first call, its redrive and its replay are %q", keys)
		}
	})
}

func TestDeduplication_DuplicatesAtAPausedStepCountAsOneRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := deduplicatingWorld(t)
		defer w.Stop()
		w.Apply(pausedDeduplicating()...)
		for range 3 {
			acceptRequest(w, NewEvent("1"))
		}
		if _, err := w.Dispatcher.Cancel(t.Context(), channel.RunChoice{ID: "1"}); err != nil {
			t.Fatal(err)
		}
		w.Apply(c...)
		wantFinished(w, 0)
	})
}

// deduplicatingBroker has three Triggers, of which the given number are ordered.
func deduplicatingBroker(w *PayloadWorld, ordered int, paused bool) []*channel.Channel {
	all := Broker(w.World.T, channel.Always, [2]string{"x", "a"}, [2]string{"y", "a"}, [2]string{"z", "a"})
	all[0].Deduplicate = time.Hour
	for i, c := range all[1:] {
		c.Ordered, c.Subscriptions[0].Paused = i < ordered, paused
		w.Step("http://"+c.Name, Accept)
	}
	return all
}

func postToBroker(w *PayloadWorld, eventType string) (repeated bool, _ error) {
	defer w.Sleep(time.Minute)
	v := w.Dispatcher.Hold()
	defer v.Release()
	repeat, err := w.Dispatcher.Accept(w.World.T.Context(), v.ByName("ns", "b"), Typed("1", eventType), "")
	return repeat != nil, err
}

func wantAtEachTrigger(w *PayloadWorld, calls int) {
	w.World.T.Helper()
	w.Sleep(time.Minute)
	for _, name := range []string{"x", "y", "z"} {
		w.WantCalls("http://"+name, calls)
	}
}

func TestDeduplication_ARetryCompletesAHalfWrittenPostToABroker(t *testing.T) {
	for ordered := 1; ordered <= 3; ordered++ {
		for _, paused := range []bool{false, true} {
			Bubble(t, fmt.Sprint(ordered, " ordered, paused ", paused), func(t *testing.T) {
				var room atomic.Int64 // how many more writes succeed
				room.Store(1000)
				w := NewPayloadWorld(t, func(c *channel.Config) {
					c.Backend = faultbackend.New(c.Backend, func(c faultbackend.Call) faultbackend.Fault {
						if c.Op == faultbackend.Publish && room.Add(-1) < 0 {
							return faultbackend.Fault{Do: faultbackend.Fail, Err: backend.ErrFull}
						}
						return faultbackend.Fault{}
					})
				})
				defer w.Stop()
				w.Apply(deduplicatingBroker(w, ordered, paused)...)
				w.Sleep(time.Minute)
				room.Store(1)
				if _, err := postToBroker(w, "a"); err == nil {
					t.Fatal("the first post has succeeded")
				}
				room.Store(1000)
				for runs := 1; runs <= 2; runs++ {
					for _, want := range []bool{false, true} {
						if repeated, err := postToBroker(w, "a"); err != nil || repeated != want {
							t.Errorf("repeated is %t, want %t; error: %v", repeated, want, err)
						}
					}
					w.Apply(deduplicatingBroker(w, ordered, false)...)
					wantAtEachTrigger(w, runs)
					w.Sleep(time.Hour)
				}
			})
		}
	}
}

// The first post leaves only the Broker's name in the payload store, as every post to an older release did.
func TestDeduplication_OrderedTriggersHonourTheBrokersName(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Apply(deduplicatingBroker(w, 2, false)...)
		for _, eventType := range []string{"unwanted", "a"} {
			if _, err := postToBroker(w, eventType); err != nil {
				t.Fatal(err)
			}
		}
		wantAtEachTrigger(w, 0)
	})
}
