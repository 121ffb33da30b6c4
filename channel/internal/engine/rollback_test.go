package engine_test

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// During a rollback, a dispatcher leaves waiting events where the older release can find them. It continues to deliver events and
// to store dead letters.
func TestRollback_HandsWaitingEventsToTheOlderRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		var well atomic.Bool
		w.Step("http://s0", func(r *egress.Request) egress.Result {
			if well.Load() || strings.HasPrefix(r.Event.ID, "good") {
				return Accept(r)
			}
			return Status(503, "out of order")(r)
		})
		w.Step("http://s1", Status(400, "not that one"))
		table := Sequence(2, channel.Never, func(i int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 9, Delay: time.Hour, Backoff: egress.Linear}
			s.Reply = nil
		})
		w.Apply(table...)
		time.Sleep(2 * time.Second)
		const n = 20
		for i := range n {
			w.Publish("c0", NewEvent(fmt.Sprint("bad", i)))
		}
		w.Publish("c1", NewEvent("dead"))
		time.Sleep(time.Minute)
		w.Dispatcher.SetBesideOlderRelease(true)
		time.Sleep(time.Second)

		plain := &channel.Channel{Namespace: "ns", Name: "plain", Subscriptions: []*channel.Subscription{{
			UID: "plain", Namespace: "ns", Name: "plain", Subscriber: table[0].Subscriptions[0].Subscriber, Policy: table[0].Subscriptions[0].Policy,
		}}}
		w.Apply(append(table, plain)...)
		find := func(_ context.Context, log, uid string, answers bool) (*channel.Channel, error) {
			if log != "ns/c0" || uid != "u0" || answers {
				t.Errorf("an event waits for %s of %s, answers: %t", uid, log, answers)
			}
			return plain, nil
		}
		other, err := channel.New(channel.Config{Backend: w.Store.Connect(), Sender: w, Key: w.Dispatcher.Key})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = other.Close(t.Context()) }()
		if waited, letters, err := other.RollBack(t.Context(), channel.Rollback{Log: find}); waited != n || letters != 0 || err != nil {
			t.Errorf("%d waited, %d letters, %v; want %d and none", waited, letters, err, n)
		}
		var out bytes.Buffer
		if waited, letters, err := other.RollBack(t.Context(), channel.Rollback{Log: find, Letters: &out}); waited != 0 || letters != 1 || err != nil {
			t.Errorf("%d waited, %d letters, %v; want none and 1", waited, letters, err)
		}

		// Events that fail now must not wait in side logs, which the older release does not read.
		w.Publish("c0", NewEvent("bad-late"))
		w.Publish("c0", NewEvent("good"))
		w.Publish("c1", NewEvent("dead-late"))
		time.Sleep(time.Minute)
		if n := countRetries(w); n != 0 {
			t.Errorf("%d events were set aside", n)
		}
		if left := w.Backlog("c1", "u1"); left.Kept.Records != 2 {
			t.Errorf("%+v are kept, want 2", left)
		}
		w.Dispatcher.SetBesideOlderRelease(false)
		w.Publish("c0", NewEvent("bad-last"))
		time.Sleep(time.Minute)
		if n := countRetries(w); n != 1 {
			t.Errorf("%d events are set aside again, want 1", n)
		}
		well.Store(true)
		time.Sleep(24 * time.Hour)
		calls := make(map[string]int)
		for _, c := range w.Called("http://s0") {
			calls[c.Event.ID]++
		}
		for i := range n {
			if id := fmt.Sprint("bad", i); calls[id] != 2 {
				t.Errorf("%s came %d times, want 2", id, calls[id])
			}
		}
		if calls["good"] != 1 || calls["bad-late"] != 2 || calls["bad-last"] != 2 {
			t.Errorf("others came %v", calls)
		}
	})
}

// countRetries counts the events in all retry side logs.
func countRetries(w *World) (n int64) {
	w.T.Helper()
	keeper, _ := w.Backend.(backend.SideKeeper)
	names, err := keeper.SideLogs(w.T.Context())
	if err != nil {
		w.T.Fatal(err)
	}
	for _, name := range names {
		_, uid, purpose, _ := backend.ParseSideLog(name)
		if !strings.HasPrefix(purpose, "retry-") {
			continue
		}
		lag, err := w.Backend.Lag(w.T.Context(), name, uid)
		if err != nil {
			w.T.Fatal(err)
		}
		n += lag.Records
	}
	return n
}
